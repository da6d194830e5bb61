// The browser of objects. Content is shown only as text, or in an img, where it runs no scripts.

import { path } from "./api.js";
import { S3 } from "./s3.js";
import {
  ask,
  button,
  choice,
  command,
  complain,
  count,
  dialog,
  h,
  link,
  nameOf,
  pager,
  refresh,
  reveal,
  say,
  search,
  section,
  size,
  table,
  time,
} from "./ui.js";

// Limits, in bytes.
const textMax = 64_000,
  imageMax = 50e6,
  uploadMax = 5 * 2 ** 30;

const uri = (s3, key) => `s3://${s3.bucket}/${key}`;

export async function objects(bucket, key, { prefix = "", from }) {
  const s3 = new S3(bucket, key.id),
    folder = prefix.slice(0, prefix.lastIndexOf("/") + 1);
  const at = prefix => path`#bucket?name=${bucket}&prefix=${prefix}`,
    short = name => name.slice(folder.length);
  const page = await s3.list(prefix, from).catch(error => ({ error, folders: [], objects: [] }));
  const take = files => upload(s3, folder, files).catch(complain);
  const picker = h("input", { type: "file", multiple: true, hidden: true });
  picker.onchange = () => {
    take([...picker.files].map(file => [file.name, file]));
    picker.value = "";
  };
  const steps = folder.split("/").slice(0, -1);
  return dropZone(
    take,
    section(
      [
        folder ? link(at(""), "Objects") : "Objects",
        steps.map((step, i) => [" / ", link(at(steps.slice(0, i + 1).join("/") + "/"), step || "(empty)")]),
      ],
      command`aws s3 ls ${uri(s3, prefix)}`,
      h(
        "div.spread",
        search("Start of a name", short(prefix), text => at(folder + text)),
        picker,
        button("Upload files", () => picker.click(), "primary"),
      ),
      table(
        ["Name", "Size", "Changed", ""],
        [
          ...page.folders.map(name => [link(at(name), short(name)), "", "", ""]),
          ...page.objects.map(o => [
            button(short(o.key) || o.key, () => preview(s3, o), "link"),
            size(o.size),
            time(o.time),
            h(
              "div.row",
              button("Link", () => share(s3, o), "link"),
              button("Delete", () => remove(s3, o), "link"),
            ),
          ]),
        ],
        page.error?.message ?? "There are no objects here.",
      ),
      pager(at(prefix), from, page.next),
      h("small", `Drop files or folders here to upload them. The key ${nameOf(key)} signs the requests.`),
    ),
  );
}

function dropZone(take, zone) {
  zone.ondragover =
    zone.ondragleave =
    zone.ondrop =
      event => {
        event.preventDefault();
        zone.classList.toggle("dragging", event.type === "dragover");
        if (event.type !== "drop") return;
        const entries = [...event.dataTransfer.items].map(item => item.webkitGetAsEntry()).filter(Boolean);
        filesIn(entries).then(take, complain);
      };
  return zone;
}

// filesIn returns pairs of a path and a file, for files and whole folders.
async function filesIn(entries, found = []) {
  for (const entry of entries) {
    if (entry.isFile) {
      found.push([entry.fullPath.slice(1), await new Promise(entry.file.bind(entry))]);
      continue;
    }
    const reader = entry.createReader(),
      more = () => new Promise(reader.readEntries.bind(reader));
    for (let some; (some = await more()).length;) await filesIn(some, found);
  }
  return found;
}

// upload stores files in a folder. It asks before it replaces objects.
async function upload(s3, folder, files) {
  const taken = [];
  for (const [name, file] of files) {
    if (file.size > uploadMax) throw new Error(`The file ${name} has more than 5 GiB: use an S3 client.`);
    if (await s3.has(folder + name)) taken.push(name);
  }
  if (!taken.length) return put(s3, folder, files);
  ask(`Replace ${count(taken.length, "object")}?`, h("pre", { tabindex: 0 }, taken.join("\n")), {
    verb: "Replace",
    kind: "danger",
    same: () => command`aws s3 cp ${taken[0]} ${uri(s3, folder + taken[0])}`,
    run: () => void put(s3, folder, files).catch(complain),
  });
}

async function put(s3, folder, files) {
  const stay = event => event.preventDefault();
  let done = 0;
  addEventListener("beforeunload", stay);
  try {
    for (const [name, body] of files) {
      const progress = share =>
        say(`Uploading ${name} (${done + 1} of ${files.length}): ${Math.floor(100 * share)} %`);
      await s3.send("put", folder + name, { body, progress });
      done++;
    }
  } finally {
    removeEventListener("beforeunload", stay);
    say(`Uploaded ${done} of ${count(files.length, "file")}.`);
    refresh();
  }
}

async function preview(s3, o) {
  const download = async () => link((await s3.sign("download", o.key)).url).click();
  dialog(
    o.key,
    [
      h("small", `${size(o.size)} · ${time(o.time)}`),
      o.size && (await content(s3, o)),
      command`aws s3 cp ${uri(s3, o.key)} .`,
    ],
    "Close",
    button("Download", download, "primary"),
  );
}

async function content(s3, o) {
  const start = await s3.send("get", o.key, { range: `bytes=0-${textMax - 1}` });
  if (start.getResponseHeader("Content-Type").startsWith("image/") && o.size <= imageMax) {
    return h("img", { src: (await s3.sign("get", o.key)).url, alt: "Preview of " + o.key });
  }
  if (/[\0-\x08]/.test(start.responseText)) return h("p.empty", "There is no preview of this object.");
  return [
    h("pre", { tabindex: 0 }, start.responseText),
    o.size > textMax && h("small", `These are the first ${size(textMax)}.`),
  ];
}

const share = (s3, o) =>
  ask(
    "Link to " + o.key,
    choice("Valid for", "seconds", [
      [3600, "1 hour"],
      [86400, "1 day"],
      [604800, "7 days"],
    ]),
    {
      verb: "Make link",
      same: v => command`aws s3 presign ${uri(s3, o.key)} --expires-in ${v.seconds}`,
      async run({ seconds }) {
        const { url, expires } = await s3.sign("get", o.key, { seconds });
        reveal("Your link", `Everybody who has it can read the object until ${time(expires)}.`, url);
      },
    },
  );

const remove = (s3, o) =>
  ask(`Delete ${o.key}?`, h("p", "It is gone for good, unless the bucket keeps versions."), {
    verb: "Delete",
    kind: "danger",
    same: () => command`aws s3 rm ${uri(s3, o.key)}`,
    run: () => s3.send("delete", o.key),
  });
