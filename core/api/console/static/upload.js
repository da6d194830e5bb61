// Uploads from the object browser.

import { button, dialog, h, pluralize, refresh, showError, showStatus } from "./ui.js";

const uploadMax = 5 * 2 ** 30; // bytes

// dropZone calls onFiles with the files that are dropped on an element, and returns the element.
export function dropZone(onFiles, zone) {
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

// confirmAndUpload uploads files under a folder prefix, asking for confirmation before it overwrites objects.
export async function confirmAndUpload(s3, folder, files) {
  const [tooLarge] = files.find(([, file]) => file.size > uploadMax) ?? [];
  if (tooLarge) throw new Error(`${tooLarge} is larger than 5 GiB: use an S3 client.`);
  const existing = await findExisting(s3, folder, files).finally(() => showStatus(""));
  if (!existing.size) return uploadFiles(s3, folder, files, existing);
  const others = files.filter(([name]) => !existing.has(name));
  const upload = chosen => () => {
    form.parentElement.close();
    return uploadFiles(s3, folder, chosen, existing);
  };
  const form = dialog(
    `Overwrite ${pluralize(existing.size, s3.noun)}?`,
    h("pre", { tabindex: 0 }, [...existing.keys()].join("\n")),
    "Cancel",
    others.length && button("Skip these", upload(others)),
    button("Overwrite", upload(files), "danger"),
  );
}

// findExisting maps the names that are taken to their ETags. One request suffices for all the files of a new folder.
async function findExisting(s3, folder, files) {
  const existing = new Map(),
    isNew = new Map();
  for (const [i, [name]] of files.entries()) {
    showStatus(`Preparing the upload (${i + 1} of ${files.length})`);
    const parent = folder + name.slice(0, name.indexOf("/") + 1);
    if (!isNew.has(parent)) isNew.set(parent, !(await s3.first(parent)));
    const found = !isNew.get(parent) && (await s3.find(folder + name));
    if (found) existing.set(name, found.etag);
  }
  return existing;
}

// uploadFile returns false if the key no longer has the ETag in options.replace or, without one, is no longer free.
async function uploadFile(s3, key, options) {
  try {
    await s3.send("upload", key, options);
    return true;
  } catch (error) {
    // The server refuses a large file before it has been sent, which a browser may report as a network error.
    const mayHaveChanged = !error.status || [404, 409, 412].includes(error.status);
    if (mayHaveChanged && (await s3.find(key))?.etag !== options.replace) return false;
    throw error;
  }
}

// uploadFiles overwrites only the objects in existing. It asks again about those that have appeared or changed since.
async function uploadFiles(s3, folder, files, existing) {
  const preventUnload = event => event.preventDefault(),
    changed = [];
  const totalBytes = files.reduce((sum, [, file]) => sum + file.size, 0);
  let done = 0,
    doneBytes = 0;
  addEventListener("beforeunload", preventUnload);
  try {
    for (const [name, body] of files) {
      const progress = share => {
        const percent = Math.floor((100 * (doneBytes + share * body.size)) / (totalBytes || 1));
        showStatus(`Uploading file ${done + 1} of ${files.length} (${percent} %). Keep this page open.`);
      };
      progress(0);
      if (await uploadFile(s3, folder + name, { body, progress, replace: existing.get(name) })) done++;
      else changed.push([name, body]);
      doneBytes += body.size;
    }
  } finally {
    removeEventListener("beforeunload", preventUnload);
    showStatus(`Uploaded ${done} of ${pluralize(files.length, "file")}.`);
    refresh();
  }
  if (changed.length) await confirmAndUpload(s3, folder, changed);
}
