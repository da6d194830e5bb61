// Uploads from the object browser.

import { command, formDialog, h, pluralize, refresh, showError, showStatus } from "./ui.js";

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

// collectFiles walks dropped files and folders recursively, and returns [path, File] pairs.
async function collectFiles(entries, found = []) {
  for (const entry of entries) {
    if (entry.isFile) {
      found.push([entry.fullPath.slice(1), await new Promise(entry.file.bind(entry))]);
      continue;
    }
    const reader = entry.createReader(),
      readBatch = () => new Promise(reader.readEntries.bind(reader));
    for (let batch; (batch = await readBatch()).length;) await collectFiles(batch, found);
  }
  return found;
}

// confirmAndUpload uploads files under a folder prefix, asking for confirmation before it overwrites objects.
export async function confirmAndUpload(s3, folder, files) {
  const existing = [];
  for (const [name, file] of files) {
    if (file.size > uploadMax) throw new Error(`${name} is larger than 5 GiB: use an S3 client.`);
    if (await s3.has(folder + name)) existing.push(name);
  }
  if (!existing.length) return uploadFiles(s3, folder, files);
  formDialog(
    `Overwrite ${pluralize(existing.length, "object")}?`,
    h("pre", { tabindex: 0 }, existing.join("\n")),
    {
      submitLabel: "Overwrite",
      kind: "danger",
      cliCommand: () => command`aws s3 cp ${existing[0]} ${s3.uri(folder + existing[0])}`,
      run: () => void uploadFiles(s3, folder, files).catch(showError),
    },
  );
}

async function uploadFiles(s3, folder, files) {
  const preventUnload = event => event.preventDefault();
  let done = 0;
  addEventListener("beforeunload", preventUnload);
  try {
    for (const [name, body] of files) {
      const progress = share =>
        showStatus(`Uploading ${name} (${done + 1} of ${files.length}): ${Math.floor(100 * share)} %`);
      await s3.send("put", folder + name, { body, progress });
      done++;
    }
  } finally {
    removeEventListener("beforeunload", preventUnload);
    showStatus(`Uploaded ${done} of ${pluralize(files.length, "file")}.`);
    refresh();
  }
}
