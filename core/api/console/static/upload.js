// Uploads from the object browser.

import { FileUpload } from "./file-upload.js";
import { compareKeys, take } from "./s3.js";
import { button, dialog, h, pluralize, refresh, showError, showStatus } from "./ui.js";
import { UploadQueue } from "./upload-queue.js";

const searchTimeout = 20_000; // ms

// The queue outlives the pages. When it has finished, only a page that lists files is refreshed.
const queue = new UploadQueue(() => document.querySelector("[data-drop-zone]") && refresh());
addEventListener("click", () => queue.dismissIfSuccessful());
addEventListener("beforesignout", event => {
  if (queue.isUnfinished && !confirm("Some files have not been uploaded. Sign out anyway?")) event.preventDefault();
  else queue.clear();
});

// dropZone calls onFiles with the files that are dropped on an element, and returns the element.
export function dropZone(onFiles, zone) {
  zone.dataset.dropZone = "";
  zone.ondragover =
    zone.ondragleave =
    zone.ondrop =
      event => {
        event.preventDefault();
        zone.classList.toggle("dragging", event.type === "dragover");
        if (event.type !== "drop") return;
        const entries = [...event.dataTransfer.items].map(item => item.webkitGetAsEntry()).filter(Boolean);
        collectFiles(entries).then(onFiles, showError);
      };
  return zone;
}

// pickFolder lets the user choose a folder without a mouse, and calls onFiles with the files in it.
export function pickFolder(onFiles) {
  const picker = h("input", { type: "file", webkitdirectory: true, multiple: true, hidden: true });
  picker.oncancel = () => picker.remove();
  picker.onchange = () => {
    onFiles([...picker.files].map(file => [file.webkitRelativePath || file.name, file]));
    picker.remove();
  };
  document.body.append(picker);
  picker.click();
}

// collectFiles walks dropped files and folders recursively, and returns [path, File] pairs. An empty folder becomes
// an empty object whose key ends in a slash.
async function collectFiles(entries, found = []) {
  for (const entry of entries) {
    if (entry.isFile) {
      found.push([entry.fullPath.slice(1), await new Promise(entry.file.bind(entry))]);
      continue;
    }
    const reader = entry.createReader(),
      before = found.length,
      readBatch = () => new Promise(reader.readEntries.bind(reader));
    for (let batch; (batch = await readBatch()).length;) await collectFiles(batch, found);
    if (found.length === before) found.push([entry.fullPath.slice(1) + "/", new Blob()]);
  }
  return found;
}

// confirmAndUpload queues [path, File] pairs for a folder prefix, asking for confirmation before it overwrites objects.
export async function confirmAndUpload(s3, folder, files) {
  if (!files.length) return;

  // The search only serves to ask early. If it fails, the queue waits for the server and reports any conflicts.
  showStatus("Preparing the upload…");
  document.body.classList.add("preparing-upload");
  const search = findExisting(s3, folder, files.map(([name]) => name)).catch(() => {}),
    timeout = new Promise(resolve => setTimeout(resolve, searchTimeout)),
    existing = (await Promise.race([search, timeout])) ?? new Map();
  document.body.classList.remove("preparing-upload");
  showStatus("");

  const enqueue = chosen =>
    queue.add(chosen.map(([name, file]) => new FileUpload(s3, folder + name, file, existing.get(name))));
  if (!existing.size) return enqueue(files);

  const others = files.filter(([name]) => !existing.has(name));
  const choose = chosen => () => {
    form.parentElement.close("chosen");
    enqueue(chosen);
  };
  const form = dialog(
    `Overwrite ${pluralize(existing.size, s3.noun)}?`,
    h("pre", { tabindex: 0 }, [...existing.keys()].join("\n")),
    "Cancel",
    others.length && button("Skip these", choose(others)),
    button("Overwrite", choose(files), "danger"),
  );
  form.parentElement.addEventListener("close", event => {
    if (!event.target.returnValue) showStatus("Nothing was uploaded.");
  });
}

// findExisting maps the names that are taken to their ETags. It lists the keys that begin like all of the names. If
// those are far more than the names, it looks up the remaining names one by one.
async function findExisting(s3, folder, names) {
  const sorted = names.toSorted(compareKeys),
    [first, last] = [[...sorted[0]], [...sorted.at(-1)]],
    difference = first.findIndex((character, i) => character !== last[i]),
    prefix = folder + first.slice(0, difference < 0 ? first.length : difference).join("");

  const listedMax = 1000 * Math.ceil(names.length / 10),
    listed = await take(s3.list(prefix, { recursive: names.some(name => name.includes("/")) }), listedMax),
    etags = new Map(listed.map(e => [e.key, e.etag])),
    existing = new Map();
  for (const name of sorted) {
    const key = folder + name,
      isCovered = listed.length < listedMax || compareKeys(key, listed.at(-1).key) <= 0,
      etag = isCovered ? etags.get(key) : (await s3.find(key))?.etag;
    if (etag) existing.set(name, etag);
  }
  return existing;
}
