// The trash of a place: its deleted and replaced files, by folder, with the most recent first.

import { get, path } from "./api.js";
import { deletionBursts, throwFailures } from "./deletion.js";
import { fileIcon, icon } from "./icons.js";
import { formatFileSize } from "./listing.js";
import { download } from "./preview.js";
import { PersonalClient } from "./s3.js";
import { emptyTrash, listTrash, restoreFiles } from "./trash-api.js";
import {
  badge,
  button,
  dateLabel,
  dropdown,
  formDialog,
  formatTime,
  h,
  link,
  pluralize,
  refresh,
  setChildren,
  showStatus,
} from "./ui.js";

const rowsAtOnce = 100;

// A key that ends in a slash only marks a folder.
const countFiles = files => files.filter(f => !f.key.endsWith("/")).length;

export default async function ({ name, prefix = "" }) {
  const bucket = (await get("my/buckets")).find(b => b.name === name);
  if (!bucket) throw new Error("This place does not exist, or you have no access to it.");
  const s3 = new PersonalClient(bucket),
    { rows, total, canEmpty } = await loadFolder(s3, prefix),
    trail = [name, ...prefix.split("/").slice(0, -1)],
    parent = prefix.replace(/[^/]*\/$/, ""),
    back = prefix ? path`#trash?name=${name}&prefix=${parent}` : path`#files?name=${name}`;
  return [
    h(
      "div.spread",
      h(
        "div.trash-title",
        h("a.quiet", { href: back, "aria-label": "Back", title: "Back" }, icon("back")),
        h("div", h("h1", { tabindex: -1 }, "Trash"), h("small", trail.join(" › "))),
      ),
      !prefix && canEmpty && rows.length && button("Empty trash", () => confirmEmptying(s3, bucket, total)),
    ),
    h(
      "p.trash-note",
      rows.length && `${pluralize(total.files, "file")}, ${formatFileSize(total.size)}. `,
      `Deleted and replaced files stay here for ${bucket.trash_days} days, and still use space.`,
      rows.length && !canEmpty && " To free it sooner, ask an administrator.",
    ),
    rows.length
      ? renderRows(s3, rows)
      : h("div.blank", icon("trash"), h("strong", prefix ? "Nothing is left here" : "The trash is empty")),
  ];
}

// loadFolder returns one row for each file directly under a prefix, and one that sums up each folder.
async function loadFolder(s3, prefix) {
  const summary = () => ({ files: 0, size: 0, time: 0, deleted: false }),
    result = { rows: [], total: summary(), canEmpty: false };
  let folder;
  for await (const page of listTrash(s3, prefix)) {
    result.canEmpty = page.can_empty;
    for (const file of page.files) {
      const name = file.key.slice(prefix.length).match(/^[^/]*\/?/)[0],
        inFolder = name.endsWith("/");
      if (inFolder && folder?.name !== name) result.rows.push((folder = { ...summary(), name, prefix: prefix + name }));
      else if (!inFolder && name) result.rows.push({ ...file, name });
      for (const sum of inFolder ? [result.total, folder] : [result.total]) {
        sum.files += countFiles([file]);
        sum.size += file.size;
        sum.deleted ||= file.deleted;
        if (new Date(file.time) > new Date(sum.time)) sum.time = file.time;
      }
    }
  }
  result.rows.sort((a, b) => new Date(b.time) - new Date(a.time));
  return result;
}

function renderRows(s3, rows) {
  const list = h("ul.card.trash"),
    more = h("p");
  const appendRows = () => {
    list.append(...rows.slice(list.children.length, list.children.length + rowsAtOnce).map(r => renderRow(s3, r)));
    setChildren(more, list.children.length < rows.length && button("Show more", appendRows));
  };
  appendRows();
  return [list, more];
}

function renderRow(s3, row) {
  const name = row.name.replace(/(?<=.)\/$/, ""),
    restore = button("Restore", () => (row.prefix ? restoreFolder(s3, row, name) : restoreFile(s3, row)));
  restore.ariaLabel = "Restore " + name;
  return h(
    "li",
    fileIcon(name, Boolean(row.prefix)),
    h(
      "div",
      row.prefix
        ? link(path`#trash?name=${s3.bucket}&prefix=${row.prefix}`, name)
        : button(name, () => download(s3, row.key, row.version), "link"),
      h(
        "small",
        h("span", row.deleted ? "Deleted " : "Replaced ", dateLabel(row.time)),
        h("span", row.prefix && pluralize(row.files, "file") + ", ", formatFileSize(row.size)),
      ),
    ),
    (row.deleted || !row.prefix) && restore,
  );
}

async function restore(s3, files, replace) {
  throwFailures(await restoreFiles(s3, files, replace), "restored");
  showStatus(countFiles(files) ? `Restored ${pluralize(countFiles(files), "file")}.` : "Restored the folder.");
}

async function restoreFile(s3, file) {
  if (file.deleted || !(await s3.find(file.key))) return restore(s3, [file], false).finally(refresh);
  formDialog(`Restore ${file.name}?`, h("p", "The file that has this name now will go to the trash."), {
    submitLabel: "Restore",
    run: () => restore(s3, [file], true),
  });
}

// restoreFolder restores the deleted files in a folder. If they were deleted on several occasions, it asks which.
async function restoreFolder(s3, folder, name) {
  const files = [];
  for await (const page of listTrash(s3, folder.prefix)) files.push(...page.files.filter(f => f.deleted));
  const since = time => files.filter(f => Date.parse(f.time) >= time),
    choices = deletionBursts(files.map(f => Date.parse(f.time)));
  if (choices.length <= 1) return restore(s3, files, false).finally(refresh);
  const options = choices.map(t => [t, `since ${formatTime(t)} (${pluralize(countFiles(since(t)), "file")})`]);
  formDialog(`Restore ${name}?`, dropdown("Files that were deleted", "since", options), {
    submitLabel: "Restore",
    run: v => restore(s3, since(Number(v.since)), false),
  });
}

// confirmEmptying deletes the files that the page has counted. Those that are deleted later stay in the trash.
const confirmEmptying = (s3, bucket, total) =>
  formDialog(
    "Empty the trash?",
    h(
      "div.verdict",
      badge("bad", "This cannot be undone."),
      h(
        "p",
        `${pluralize(total.files, "file")} (${formatFileSize(total.size)}) will be deleted for good`,
        bucket.shared ? ", including those that others have deleted." : ".",
      ),
    ),
    {
      submitLabel: "Empty trash",
      kind: "danger",
      async run() {
        const kept = await emptyTrash(s3, total.time);
        showStatus(kept ? `Emptied the trash, except for ${pluralize(kept, "locked file")}.` : "Emptied the trash.");
      },
    },
  );
