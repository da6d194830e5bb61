// The object browser. Object content is shown only as text or in an img element, so it cannot run scripts.

import { path } from "./api.js";
import { BucketClient } from "./s3.js";
import {
  button,
  command,
  copyDialog,
  dialog,
  displayName,
  dropdown,
  formDialog,
  formatSize,
  formatTime,
  h,
  link,
  pager,
  pluralize,
  refresh,
  searchForm,
  section,
  showError,
  showStatus,
  table,
} from "./ui.js";

// Size limits for text previews, image previews and uploads, in bytes.
const textMax = 64_000,
  imageMax = 50e6,
  uploadMax = 5 * 2 ** 30;

const s3URI = (s3, key) => `s3://${s3.bucket}/${key}`;

export async function objectBrowser(bucket, key, { prefix = "", from }) {
  const s3 = new BucketClient(bucket, key.id),
    folder = prefix.slice(0, prefix.lastIndexOf("/") + 1);
  const prefixLink = prefix => path`#bucket?name=${bucket}&prefix=${prefix}`,
    relativeName = name => name.slice(folder.length);
  const page = await s3.list(prefix, from).catch(error => ({ error, folders: [], objects: [] }));
  const onFiles = files => confirmAndUpload(s3, folder, files).catch(showError);
  const picker = h("input", { type: "file", multiple: true, hidden: true });
  picker.onchange = () => {
    onFiles([...picker.files].map(file => [file.name, file]));
    picker.value = "";
  };
  const segments = folder.split("/").slice(0, -1);
  return dropZone(
    onFiles,
    section(
      [
        folder ? link(prefixLink(""), "Objects") : "Objects",
        segments.map((step, i) => [
          " / ",
          link(prefixLink(segments.slice(0, i + 1).join("/") + "/"), step || "(empty)"),
        ]),
      ],
      command`aws s3 ls ${s3URI(s3, prefix)}`,
      h(
        "div.spread",
        searchForm("Filter by prefix", relativeName(prefix), text => prefixLink(folder + text)),
        picker,
        button("Upload files", () => picker.click(), "primary"),
      ),
      table(
        ["Name", "Size", "Last modified", ""],
        [
          ...page.folders.map(name => [link(prefixLink(name), relativeName(name)), "", "", ""]),
          ...page.objects.map(o => [
            button(relativeName(o.key) || o.key, () => previewObject(s3, o), "link"),
            formatSize(o.size),
            formatTime(o.time),
            h(
              "div.row",
              button("Share", () => shareObject(s3, o), "link"),
              button("Delete", () => deleteObject(s3, o), "link"),
            ),
          ]),
        ],
        page.error?.message ?? "No objects.",
      ),
      pager(prefixLink(prefix), from, page.next),
      h(
        "small",
        `Drop files or folders here to upload them. Requests are signed with key ${displayName(key)}.`,
      ),
    ),
  );
}

function dropZone(onFiles, zone) {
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
async function confirmAndUpload(s3, folder, files) {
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
      cliCommand: () => command`aws s3 cp ${existing[0]} ${s3URI(s3, folder + existing[0])}`,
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

async function previewObject(s3, o) {
  const download = async () => link((await s3.sign("download", o.key)).url).click();
  dialog(
    o.key,
    [
      h("small", `${formatSize(o.size)} · ${formatTime(o.time)}`),
      o.size && (await previewContent(s3, o)),
      command`aws s3 cp ${s3URI(s3, o.key)} .`,
    ],
    "Close",
    button("Download", download, "primary"),
  );
}

async function previewContent(s3, o) {
  const start = await s3.send("get", o.key, { range: `bytes=0-${textMax - 1}` });
  if (start.getResponseHeader("Content-Type").startsWith("image/") && o.size <= imageMax) {
    return h("img", { src: (await s3.sign("get", o.key)).url, alt: "Preview of " + o.key });
  }
  if (/[\0-\x08]/.test(start.responseText)) return h("p.empty", "No preview is available for this object.");
  return [
    h("pre", { tabindex: 0 }, start.responseText),
    o.size > textMax && h("small", `Showing the first ${formatSize(textMax)}.`),
  ];
}

const shareObject = (s3, o) =>
  formDialog(
    "Share " + o.key,
    dropdown("Valid for", "seconds", [
      [3600, "1 hour"],
      [86400, "1 day"],
      [604800, "7 days"],
    ]),
    {
      submitLabel: "Create link",
      cliCommand: v => command`aws s3 presign ${s3URI(s3, o.key)} --expires-in ${v.seconds}`,
      async run({ seconds }) {
        const { url, expires } = await s3.sign("get", o.key, { seconds });
        copyDialog(
          "Presigned URL",
          `Anyone with this URL can read the object until ${formatTime(expires)}.`,
          url,
        );
      },
    },
  );

const deleteObject = (s3, o) =>
  formDialog(`Delete ${o.key}?`, h("p", "Deletion is permanent unless the bucket has versioning enabled."), {
    submitLabel: "Delete",
    kind: "danger",
    cliCommand: () => command`aws s3 rm ${s3URI(s3, o.key)}`,
    run: () => s3.send("delete", o.key),
  });
