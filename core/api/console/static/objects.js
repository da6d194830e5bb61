// The object browser: folders, sorting, selection and deleted objects.

import { path } from "./api.js";
import { confirmDeletion, confirmUndeletion, showVersions } from "./deletion.js";
import { createLink } from "./links.js";
import { moveEntries, renameEntry } from "./move.js";
import { previewObject, shareObject, thumbnail, viewMedia } from "./preview.js";
import { BucketClient, compareKeys, take } from "./s3.js";
import {
  badge,
  button,
  command,
  displayName,
  field,
  formDialog,
  formatNumber,
  formatSize,
  h,
  link,
  pager,
  pluralize,
  searchForm,
  section,
  setChildren,
  showError,
  showStatus,
  table,
  timeLabel,
} from "./ui.js";
import { confirmAndUpload, dropZone, pickFolder } from "./upload.js";
import { mediaKind } from "./viewer.js";
import { downloadZip } from "./zip.js";

const pageSize = 25;

// S3 lists by name only, so any other order needs the whole folder. sortMax limits the entries to load for that.
const sortMax = 5000;

const orders = new Map([
  ["name", (a, b) => compareKeys(a.key, b.key)],
  ["size", (a, b) => (a.size ?? 0) - (b.size ?? 0)],
  ["time", (a, b) => Date.parse(a.time ?? 0) - Date.parse(b.time ?? 0)],
]);

// objectBrowser renders one page of a folder. In view, sort is the name of an order, with a minus sign to reverse
// it, and deleted includes deleted objects. from is a key in name order, and an offset in any other order.
// key is the access key that signs requests, or null if s3 acts as the person who has signed in. places lists
// the buckets to which that person can move files, as {s3, roots, label}.
export async function objectBrowser(bucket, key, params, s3 = new BucketClient(bucket.name, key.id), places = []) {
  const { prefix = "", from, sort = "name", deleted = "" } = params;
  const view = { prefix, sort: orders.has(sort.replace(/^-/, "")) ? sort : "name", deleted };
  const pageName = key ? "bucket" : "files",
    folder = prefix.slice(0, prefix.lastIndexOf("/") + 1);
  const url = changes => {
    const { prefix, sort, deleted } = { ...view, ...changes };
    return path`#${pageName}?name=${bucket.name}&prefix=${prefix}&sort=${sort}&deleted=${deleted}`;
  };
  const page = await loadPage(s3, folder, view, from).catch(error => ({ error, entries: [] }));
  const onFiles = files => confirmAndUpload(s3, folder, files).catch(showError);
  const picker = h("input", { type: "file", multiple: true, hidden: true });
  picker.onchange = () => {
    onFiles([...picker.files].map(file => [file.name, file]));
    picker.value = "";
  };
  const isPublic = key => bucket.public_prefixes?.some(p => key.startsWith(p.prefix ?? ""));
  const open = async e =>
    mediaKind(e.key) ? viewMedia(s3, await loadNeighbors(s3, prefix, from, page, e), e) : previewObject(s3, e);
  const versioned = bucket.versioning !== "off",
    browser = { s3, folder, url, open, isPublic, versioned, places, roots: bucket.folders };
  return dropZone(
    onFiles,
    section(
      breadcrumbs(browser),
      key && command`aws s3 ls ${s3.uri(prefix)}`,
      h(
        "div.spread",
        searchForm(key ? "Filter by prefix" : "Name starts with", prefix.slice(folder.length), text =>
          url({ prefix: folder + text }),
        ),
        picker,
        h(
          "div.row.tools",
          browser.versioned && link(url({ deleted: deleted ? "" : 1 }), deleted ? "Hide deleted" : "Show deleted"),
          button("New folder", () => createFolder(browser)),
          page.entries.length && button("Download folder", () => downloadEntries(browser, [])),
          button("Upload folder", () => pickFolder(onFiles)),
          button("Upload files", () => picker.click(), "primary"),
        ),
      ),
      page.partial &&
        h(
          "p",
          badge("warn", `Only the first ${formatNumber(sortMax)} entries by name are sorted and shown.`),
          " Filter by prefix, or sort by name to see all.",
        ),
      page.entries.length
        ? entryTable(browser, page.entries, view.sort)
        : h("p.empty", page.error?.message ?? `No ${s3.noun}s.`),
      pager(url(), from, page.next),
      h(
        "small",
        h("span.mouse-only", "Drop files or folders here to upload them."),
        key && ` Requests are signed with key ${displayName(key)}.`,
      ),
    ),
  );
}

async function loadPage(s3, folder, { prefix, sort, deleted }, from) {
  const count = sort === "name" ? pageSize : sortMax,
    after = sort === "name" ? from : undefined;
  // The empty object that represents the folder itself is not one of its entries.
  const load = versions =>
    take(
      s3.list(prefix, { after, versions, limit: versions || sort !== "name" ? undefined : count + 2 }),
      count + 1,
      e => !e.noncurrent && (e.key !== folder || e.size),
    );
  const [live, all] = await Promise.all([load(false), deleted && load(true)]);
  const liveKeys = new Set(live.map(e => e.key));
  const loaded = all ? all.map(e => (e.folder ? { ...e, deleted: !liveKeys.has(e.key) } : e)) : live;
  const more = loaded.length > count,
    entries = loaded.slice(0, count);
  if (sort === "name") return { entries: foldersFirst(entries), next: more && entries.at(-1).key };
  const compare = orders.get(sort.replace(/^-/, "")),
    direction = sort.startsWith("-") ? -1 : 1,
    first = Number(from) || 0,
    end = first + pageSize;
  return {
    entries: foldersFirst(entries.sort((a, b) => direction * compare(a, b))).slice(first, end),
    next: end < entries.length && end,
    partial: more,
    sorted: entries,
  };
}

// loadNeighbors returns the entries through which the viewer steps: the whole folder in the order of the page or, in
// a huge folder, a part of it that includes the given entry.
async function loadNeighbors(s3, prefix, from, page, entry) {
  if (page.sorted) return page.sorted;
  if (!from && !page.next) return page.entries;
  for (const after of new Set([undefined, from])) {
    const entries = await take(s3.list(prefix, { after }), sortMax);
    if (entries.some(e => e.key === entry.key)) return entries;
  }
  return page.entries;
}

// downloadEntries downloads the given entries as a ZIP file, or the whole folder if there are none.
async function downloadEntries({ s3, folder }, entries) {
  const { files, bytes } = await downloadZip(s3, folder, entries.map(e => e.key));
  showStatus(`Downloading ${pluralize(files, "file")} (${formatSize(bytes)}) as a ZIP file.`);
}

const foldersFirst = entries => [...entries.filter(e => e.folder), ...entries.filter(e => !e.folder)];

// breadcrumbs links to the folder and its parents, but not to those above the prefixes in roots.
function breadcrumbs({ s3, folder, url, roots = [""] }) {
  const segments = folder.split("/").slice(0, -1),
    crumb = (prefix, text) => (roots.some(root => prefix.startsWith(root)) ? link(url({ prefix }), text) : text);
  return [
    folder ? crumb("", `All ${s3.noun}s`) : `All ${s3.noun}s`,
    segments.map((name, i) => [" / ", crumb(segments.slice(0, i + 1).join("/") + "/", name || "(empty)")]),
  ];
}

// entryTable renders entries with checkboxes, below a toolbar that acts on the selected ones.
function entryTable(browser, entries, sort) {
  const { s3, folder, url } = browser;
  const boxes = entries.map(e =>
    h("input", { type: "checkbox", "aria-label": "Select " + (e.key.slice(folder.length) || e.key) }),
  );
  const selectAll = h("input", { type: "checkbox" }),
    actions = h("div.row");
  const action = (verb, run, kind = "link") =>
    Object.assign(button(verb, run, kind), { ariaLabel: verb + " selected" });
  const update = event => {
    if (event.target === selectAll) for (const box of boxes) box.checked = selectAll.checked;
    const selected = entries.filter((_, i) => boxes[i].checked),
      live = selected.filter(e => !e.deleted),
      restorable = selected.filter(e => e.deleted || (e.folder && browser.versioned));
    selectAll.checked = selected.length === entries.length;
    selectAll.indeterminate = selected.length > 0 && !selectAll.checked;
    setChildren(
      actions,
      selected.length && h("small", `${selected.length} selected`),
      live.length && action("Download", () => downloadEntries(browser, live)),
      live.length && action("Move", () => moveEntries(browser, live)),
      restorable.length && action("Undelete", () => confirmUndeletion(s3, restorable)),
      live.length && action("Delete", () => confirmDeletion(s3, live), "delete"),
    );
  };
  // The first click shows names from A to Z, but the largest and the newest objects first.
  const sortLink = (text, first) => {
    const reversed = first.startsWith("-") ? first.slice(1) : "-" + first;
    const direction = [first, reversed].includes(sort) && (sort.startsWith("-") ? "descending" : "ascending");
    return h("a.sort", { href: url({ sort: sort === first ? reversed : first }), "data-sort": direction }, text);
  };
  const list = table(
    [sortLink("Name", "name"), sortLink("Size", "-size"), sortLink("Last modified", "-time"), ""],
    entries.map((e, i) => entryRow(browser, e, boxes[i])),
  );
  list.classList.add("files");
  for (const a of list.querySelectorAll("[data-sort]")) a.parentElement.ariaSort = a.dataset.sort;
  return h(
    "div.stack",
    { onchange: update },
    h("div.spread.selection", h("label.check", selectAll, "Select all on this page"), actions),
    list,
  );
}

function entryRow(browser, e, box) {
  const { s3, folder, url, open, isPublic, versioned } = browser;
  const name = e.key.slice(folder.length) || e.key,
    readable = !e.folder && !e.deleted;
  const icon = readable
    ? thumbnail(s3, e)
    : h(`span.icon.${e.folder ? "folder" : "file"}${e.deleted ? ".deleted" : ""}`);
  const opener = e.folder
    ? link(url({ prefix: e.key }), name)
    : button(name, () => (e.deleted ? showVersions(s3, e.key) : open(e)), "link");
  return [
    h(
      "div.entry",
      box,
      h("span.picture", { onclick: () => opener.click() }, icon),
      opener,
      isPublic(e.key) && !isPublic(folder) && badge("warn", "public"),
    ),
    e.deleted ? badge("plain", "deleted") : readable && formatSize(e.size),
    e.time && timeLabel(e.time),
    h(
      "div.row",
      readable && s3.key && button("Share", () => shareObject(s3, e), "link"),
      e.folder && !e.deleted && !s3.key && button("Share", () => createLink(s3.bucket, e.key), "link"),
      versioned && !e.folder && button("Versions", () => showVersions(s3, e.key), "link"),
      !e.deleted && button("Rename", () => renameEntry(browser, e), "link"),
      e.deleted
        ? button("Undelete", () => confirmUndeletion(s3, [e]), "link")
        : button("Delete", () => confirmDeletion(s3, [e]), "delete"),
    ),
  ];
}

// createFolder stores an empty object whose key ends in a slash, as other S3 tools do.
function createFolder({ s3, folder }) {
  const keyOf = name => `${folder}${name || "NAME"}/`;
  formDialog("New folder", field("Name, without slashes", "name", { pattern: "[^\\/]+" }), {
    submitLabel: "Create",
    cliCommand: v => s3.key && command`aws s3api put-object --bucket ${s3.bucket} --key ${keyOf(v.name)}`,
    async run({ name }) {
      if (await s3.find(keyOf(name))) throw new Error(`The folder ${name} already exists.`);
      await s3.send("put", keyOf(name));
    },
  });
}
