// The trash of a place: its deleted and replaced files, newest first. A prefix narrows it to one former folder.

import { parentOf } from "./actions.js";
import { get, path } from "./api.js";
import { deletionBursts, describeCount, throwFailures } from "./deletion.js";
import { download } from "./download.js";
import { fileIcon, icon } from "./icons.js";
import { ScrollingList, formatFileSize } from "./listing.js";
import { PersonalClient } from "./s3.js";
import { deleteFromTrash, emptyTrash, listTrash, restoreFiles } from "./trash-api.js";
import { TrashScan } from "./trash-scan.js";
import {
  badge,
  button,
  dropdown,
  formDialog,
  formatNumber,
  formatTime,
  h,
  link,
  pluralize,
  refresh,
  setChildren,
  showStatus,
  timeLabel,
} from "./ui.js";

const firstWait = 300; // how long a scan may take before the page appears with a part of it, in ms
const refreshedPagesMax = 2; // a scan that takes more requests is not repeated periodically

// visit holds the scan and the list across refreshes of the page, because a scan reads the whole place.
let visit = {};
function discardScan() {
  visit.scan?.stop();
  visit = {};
}
for (const event of ["hashchange", "sessionchange"]) addEventListener(event, discardScan);

const trashURL = (s3, prefix) => path`#trash?name=${s3.bucket}&prefix=${prefix}`;
const nameOf = file => file.key.slice(parentOf(file.key).length);

// The parameters time and key are the position of the first file to show, if that is not the newest.
export default async function ({ name, prefix = "", time, key = "" }, isPeriodic) {
  const current = visit,
    bucket = (await get("my/buckets")).find(b => b.name === name);
  if (!bucket) throw Object.assign(new Error(`You have no place named ${name}`), { status: 404 });
  if (current !== visit) return []; // the user has moved on, and nothing would stop a scan
  const s3 = new PersonalClient(bucket),
    startScan = () => new TrashScan(s3, prefix, time && { ms: Number(time), key }),
    scan = isPeriodic ? startScan() : (current.scan ??= startScan()),
    trash = { s3, bucket, prefix, scan, skipsNewest: Boolean(time) };
  await (isPeriodic ? scan.finished : Promise.race([scan.finished, new Promise(done => setTimeout(done, firstWait))]));

  const actions = h("div.row"),
    progress = h("p.trash-note", { role: "status" }),
    list = h("ul.card.trash"),
    more = h("button", { type: "button" }, "Show more"),
    blank = h("div");
  const count = current.scroller?.count,
    scroller = new ScrollingList({ render: file => renderRow(trash, file), parentOf: () => list, more, count });
  const page = h("div.stack.loose", h("div.spread", renderTitle(trash), actions), progress, list, more, blank);
  setTimeout(() => page.isConnected && Object.assign(current, { scan, scroller })); // it is discarded if unchanged
  scan.onChange = () => {
    const isComplete = scan.state === "complete";
    page.toggleAttribute("data-snapshot", scan.state === "loading" || scan.pages > refreshedPagesMax);
    scroller.show(scan.files);
    list.hidden = !scan.files.length;
    setChildren(blank, isComplete && !scan.total.files && emptyNotice(trash));
    setChildren(progress, describeScan(trash));
    setChildren(actions, isComplete && renderActions(trash));
  };
  scan.onChange();
  return page;
}

function renderTitle({ s3, prefix }) {
  const names = [s3.bucket, ...prefix.split("/").slice(0, -1)],
    back = prefix ? trashURL(s3, "") : path`#files?name=${s3.bucket}`;
  const trail = names.map((name, i) => {
    const folder = names.slice(1, i + 1).map(segment => segment + "/").join("");
    return [i && " › ", i < names.length - 1 ? link(trashURL(s3, folder), name || "(empty)") : name];
  });
  return h(
    "div.trash-title",
    h("a.quiet", { href: back, "aria-label": "Back", title: "Back" }, icon("back")),
    h("div", h("h1", { tabindex: -1 }, "Trash"), h("small", trail)),
  );
}

// describeScan states how much of the trash the list shows.
function describeScan({ s3, bucket, prefix, scan, skipsNewest }) {
  const { files, older, total } = scan,
    found = pluralize(total.files, "file");
  if (scan.state === "failed") {
    const retry = button("Try again", () => (discardScan(), refresh()), "link");
    return [badge("bad", `The list is incomplete. ${scan.error.message}`), " ", retry];
  }
  if (scan.state !== "complete") return `Searching… ${found} found so far. More recent ones may still appear.`;
  return [
    total.files && `${found}, ${formatFileSize(total.size)}. `,
    `Deleted and replaced files stay here for ${bucket.trash_days} days.`,
    total.files && !scan.canEmpty && " To remove them sooner, ask an administrator.",
    skipsNewest && [" ", link(trashURL(s3, prefix), "Newer files"), " are not shown."],
    older && [
      ` The list ends after ${formatNumber(files.length)} files: `,
      link(trashURL(s3, prefix) + path`&time=${older.ms}&key=${older.key}`, "show older ones"),
      ".",
    ],
  ];
}

function emptyNotice({ prefix, scan }) {
  const heading = prefix ? "Nothing is left here" : "The trash is empty";
  return h("div.blank", icon("trash"), h("strong", scan.total.folders ? "Only empty folders are left" : heading));
}

function renderActions(trash) {
  const { total, canEmpty } = trash.scan;
  if (!total.files && !total.folders) return null;
  return [
    button(trash.prefix ? "Restore folder" : "Restore all", () => confirmFolderRestore(trash)),
    !trash.prefix && canEmpty && button("Empty trash", () => confirmEmptying(trash)),
  ];
}

function renderRow(trash, file) {
  const { s3, scan } = trash,
    name = nameOf(file),
    folder = parentOf(file.key),
    restore = button("Restore", () => restoreFile(trash, file)),
    remove = scan.canEmpty && button(icon("trash"), () => confirmFileDeletion(trash, file), "quiet");
  restore.ariaLabel = "Restore " + name;
  if (remove) Object.assign(remove, { ariaLabel: `Delete ${name} for good`, title: "Delete for good" });
  return h(
    "li",
    fileIcon(name),
    h(
      "div",
      button(name, () => download(s3, file.key, file.version), "link"),
      h(
        "small",
        folder ? link(trashURL(s3, folder), "from " + folder.slice(0, -1)) : h("span", "from " + s3.bucket),
        h("span", formatFileSize(file.size)),
      ),
      h("small", h("span", file.deleted ? "Deleted " : "Replaced ", timeLabel(file.time))),
    ),
    restore,
    remove,
  );
}

async function restore(s3, files, options) {
  throwFailures(await restoreFiles(s3, files, options), "restored");
  showStatus(`Restored ${describeCount(s3, files)}.`);
}

async function restoreFile({ s3, scan }, file) {
  if (!(await s3.find(file.key))) {
    await restore(s3, [file]);
    scan.remove(file);
    return refresh();
  }
  formDialog(`Restore ${nameOf(file)}?`, h("p", "The file that has this name now will go to the trash."), {
    submitLabel: "Restore",
    run: () => restore(s3, [file], { replace: true }).finally(discardScan),
  });
}

// confirmFolderRestore restores the deleted files in a folder. If they were deleted at several times, it asks which.
async function confirmFolderRestore({ s3, prefix }) {
  const files = [];
  showStatus("Listing the files…");
  try {
    for await (const page of listTrash(s3, prefix)) {
      for (const { key, version, time, deleted } of page.files) {
        if (deleted) files.push({ key, version, ms: Date.parse(time) });
      }
    }
  } finally {
    showStatus("");
  }
  if (!files.length) throw new Error("No file here was deleted. Restore replaced files one by one.");

  const since = time => files.filter(f => f.ms >= time),
    choices = deletionBursts(files.map(f => f.ms)),
    options = choices.map(t => [t, `since ${formatTime(t)} (${describeCount(s3, since(t))})`]);
  formDialog(
    prefix ? `Restore ${prefix.slice(0, -1)}?` : "Restore all deleted files?",
    choices.length > 1
      ? dropdown("Files that were deleted", "since", options)
      : h("p", `This restores ${describeCount(s3, files)}, deleted on ${formatTime(choices[0])}.`),
    { submitLabel: "Restore", run: v => restore(s3, since(Number(v.since ?? 0))).finally(discardScan) },
  );
}

const irreversible = (...text) => h("div.verdict", badge("bad", "This cannot be undone."), h("p", text));

function confirmFileDeletion({ s3, scan }, file) {
  const others = scan.files.filter(f => f.key === file.key).length - 1;
  formDialog(
    `Delete ${nameOf(file)} for good?`,
    irreversible(
      `It was ${file.deleted ? "deleted" : "replaced"} on ${formatTime(file.time)}.`,
      others > 0 && ` The trash keeps ${pluralize(others, "other version")} of it.`,
    ),
    {
      submitLabel: "Delete for good",
      kind: "danger",
      async run() {
        const { files, kept } = await deleteFromTrash(s3, file);
        if (kept) throw new Error("This file is locked, or you do not have the permission to delete it.");
        scan.remove(file);
        showStatus(files ? "Deleted 1 file for good." : "Nothing was deleted: the file is no longer in the trash.");
      },
    },
  );
}

// confirmEmptying deletes the files that the page has counted. Those that are deleted later stay in the trash.
const confirmEmptying = ({ s3, bucket, scan: { total } }) =>
  formDialog(
    "Empty the trash?",
    irreversible(
      `${pluralize(total.files, "file")} (${formatFileSize(total.size)}) will be deleted for good`,
      bucket.shared ? ", including those that others have deleted." : ".",
    ),
    {
      submitLabel: "Empty trash",
      kind: "danger",
      async run() {
        const kept = await emptyTrash(s3, new Date(total.ms)).finally(discardScan);
        showStatus(kept ? `Emptied the trash, except for ${pluralize(kept, "locked file")}.` : "Emptied the trash.");
      },
    },
  );
