// The file browser, which shows a folder or the results of a search. Members and operators share it.

import { createFolder, folderActions } from "./actions.js";
import { path } from "./api.js";
import { showVersions } from "./deletion.js";
import { EntryList, entryName, isPicture, mark } from "./entries.js";
import { icon } from "./icons.js";
import { Listing, compareNames } from "./listing.js";
import { menuButton } from "./menu.js";
import { openPDF, previewObject, viewMedia } from "./preview.js";
import { BucketClient, compareKeys } from "./s3.js";
import { searchNames } from "./search.js";
import { describeSharing, linksReading, linksTo, listSharedFolders, loadLinks } from "./shared.js";
import {
  button,
  command,
  displayName,
  formatNumber,
  h,
  link,
  pluralize,
  refresh,
  setChildren,
  showError,
} from "./ui.js";
import { confirmAndUpload, dropZone } from "./upload.js";
import { mediaKind } from "./viewer.js";

// A minus sign reverses an order.
const orderLabels = new Map([
  ["name", "Name, A to Z"],
  ["-name", "Name, Z to A"],
  ["-time", "Newest upload first"],
  ["time", "Oldest upload first"],
  ["-size", "Largest first"],
  ["size", "Smallest first"],
]);

// How long a listing may take before the page appears with a part of it, in ms. A refresh waits longer, because a
// shorter list would lose the scroll position.
const firstWait = 300,
  refreshWait = 4000;

const refreshedMax = 2000; // the most entries that are listed again periodically

// visit holds what a refresh of the page must keep.
let visit = { selected: new Set() };
for (const event of ["hashchange", "sessionchange"]) addEventListener(event, () => (visit = { selected: new Set() }));

// objectBrowser renders a folder. In params, q is a search, sort is a key of orderLabels, view is "grid" or "list",
// and deleted includes deleted objects. key is the access key that signs requests, or null if s3 acts as the person
// who has signed in. For that person, places lists the buckets to which files can be moved, as {s3, roots, label},
// and title, usage and extras are elements of the page's header.
export async function objectBrowser(bucket, key, params, options = {}) {
  const { s3 = new BucketClient(bucket.name, key.id), places = [], title, usage, extras } = options,
    { prefix = "", view = "", deleted = "" } = params,
    q = params.q?.trim() ?? "",
    sort = orderLabels.has(params.sort) ? params.sort : "name",
    folder = prefix.slice(0, prefix.lastIndexOf("/") + 1);
  const url = changes => {
    const values = Object.entries({ name: bucket.name, prefix, q, sort, view, deleted, ...changes });
    const query = values.filter(([, value]) => value).map(([name, value]) => path`${name}=${value}`);
    return `#${key ? "bucket" : "files"}?${query.join("&")}`;
  };
  const browser = {
    ...{ s3, bucket, places, prefix, folder, sort, view, url },
    query: q,
    links: await loadLinks(s3),
    roots: bucket.folders,
    versioned: bucket.versioning !== "off",
    showsDeleted: Boolean(deleted),
    upload: files => confirmAndUpload(s3, folder, files).catch(showError),
    open(e, neighbors) {
      if (e.deleted) return showVersions(s3, e.key);
      if (mediaKind(e.key)) return viewMedia(s3, neighbors, e);
      return /\.pdf$/i.test(e.key) ? openPDF(s3, e) : previewObject(s3, e);
    },
  };

  const viewSwitch = h("span"),
    contents = await renderContents(browser, viewSwitch);
  const zone = dropZone(
    browser.upload,
    h(
      "section.browser",
      h("div.title", title ?? command`aws s3 ls ${s3.uri(prefix)}`),
      h("div.finder", searchField(browser), button([icon("plus"), "New folder"], () => createFolder(browser))),
      h("div.tools", uploadButton(browser), menuButton("more", "Folder actions", () => folderActions(browser))),
      breadcrumbs(browser),
      h("div.usage", usage),
      h("div.extras", extras, sortMenu(browser), viewSwitch),
      contents,
      key && h("small.signer", "Requests are signed with key ", link(path`#key?id=${key.id}`, displayName(key)), "."),
    ),
  );
  const meters = usage?.map(meter => meter.textContent);
  zone.describeState = () => JSON.stringify([bucket, key, places, meters, browser.links, contents.describeState()]);
  return zone;
}

const iconLink = (name, label, href) => h("a.quiet", { href, "aria-label": label, title: label }, icon(name));

function sortMenu({ sort, url }) {
  const choose = order => () => (location.hash = url({ sort: order }));
  return menuButton("sort", "Sort", () =>
    [...orderLabels].map(([order, label]) => [label, choose(order), order === sort ? "chosen" : "usual"]),
  );
}

function uploadButton({ upload }) {
  const picker = h("input", { type: "file", multiple: true, hidden: true });
  picker.onchange = () => {
    upload([...picker.files].map(file => [file.name, file]));
    picker.value = "";
  };
  return [picker, button([icon("upload"), "Upload files"], () => picker.click(), "primary")];
}

// searchField searches the names in a member's whole place. An operator's bucket may be far too large for that, so
// there it filters the folder by prefix.
function searchField({ s3, prefix, folder, query, url }) {
  const label = s3.key ? "Filter by prefix" : "Search in " + s3.bucket,
    applied = s3.key ? prefix.slice(folder.length) : query,
    input = h("input", { type: "search", placeholder: label, "aria-label": label, enterkeyhint: "search" });
  input.value = visit.draft ?? applied;
  input.oninput = () => (visit.draft = input.value);
  const onsubmit = event => {
    event.preventDefault();
    location.hash = url(s3.key ? { prefix: folder + input.value } : { q: input.value.trim() });
  };
  const clear = applied && iconLink("close", "Clear the search", url({ prefix: folder, q: "" }));
  return h("form.search", { role: "search", onsubmit }, icon("search"), input, clear);
}

// breadcrumbs links to the folder's parents, but not to those above the prefixes in roots.
function breadcrumbs({ s3, folder, query, url, links, roots = [""] }) {
  const segments = query ? [] : folder.split("/").slice(0, -1),
    crumbs = [["", `All ${s3.noun}s`], ...segments.map((name, i) => [segments.slice(0, i + 1).join("/") + "/", name])];
  if (query) crumbs.push([null, "Search results"]);
  const render = ([prefix, name], i) => {
    const text = name || "(empty)";
    if (i === crumbs.length - 1) return h("h2", text);
    return roots.some(root => prefix.startsWith(root)) ? link(url({ prefix, q: "" }), text) : h("span", text);
  };
  const parts = crumbs.map((crumb, i) => [i && h("span", { "aria-hidden": true }, "›"), render(crumb, i)]);
  const own = [...linksTo(links, folder), ...linksReading(links, folder)],
    shared = !query && own.length && mark("link", describeSharing(own));
  return h("nav.path", { "aria-label": "Path" }, parts, shared);
}

// renderContents returns the list, which goes on filling itself for as long as it is on the page.
async function renderContents(browser, viewSwitch) {
  const { s3, query, roots = [""] } = browser,
    current = visit,
    list = new EntryList(browser, { selected: current.selected, count: current.list?.scroller.count }),
    status = h("span", { role: "status" }),
    control = h("span"),
    empty = h("div"),
    element = h("div.stack.contents", h("div.progress", status, control), list.element, empty);
  let phase = "waiting",
    shownState;

  const update = () => {
    if (phase === "shown" && !element.isConnected) return listing.stop();
    if (phase === "waiting") return;
    const { entries, state } = listing;
    if (entries.length > list.entries.length) {
      if (!list.entries.length) list.grid = prefersGrid(browser, entries);
      list.show(sortEntries(browser, entries));
      if (!viewSwitch.hasChildNodes() && entries.some(isPicture)) viewSwitch.append(viewLink(browser, list.grid));
    }
    list.element.hidden = !entries.length;
    const isRepeatable = state === "failed" || (state === "complete" && !query && entries.length <= refreshedMax);
    element.toggleAttribute("data-snapshot", !isRepeatable);
    const text = describeProgress(browser, listing);
    if (status.textContent !== text) status.textContent = text;
    if (state === shownState) return;

    shownState = state;
    const hadFocus = control.contains(document.activeElement);
    setChildren(control, progressButton(browser, listing));
    if (hadFocus) control.firstChild?.focus();
    setChildren(empty, state === "complete" && !entries.length && emptyNotice(browser));
    if (state !== "complete") return;
    const keys = new Set(entries.map(e => e.key));
    for (const key of current.selected) if (!keys.has(key)) current.selected.delete(key);
  };

  const listing = new Listing(query ? searchNames(s3, roots, query) : listFolder(browser), update),
    timeout = new Promise(done => setTimeout(done, current.list ? refreshWait : firstWait));
  await Promise.race([listing.load(), timeout]);
  element.describeState = () => [listing.state, listing.entries.map(e => [e.key, e.etag, e.time, e.deleted])];
  phase = "rendering";
  update();

  // By then, the caller has put the element on the page or has discarded it.
  setTimeout(() => {
    phase = "shown";
    if (element.isConnected) current.list = list;
  });
  return element;
}

// listFolder yields the entries of the open folder.
async function* listFolder({ s3, prefix, folder, showsDeleted, links }) {
  const live = s3.list(prefix),
    sharedFolders = listSharedFolders(links, prefix);
  let nextLive;
  for await (const e of showsDeleted ? s3.list(prefix, { versions: true }) : live) {
    // A folder is deleted if only the listing of versions has it. Both listings are in the order of keys.
    if (showsDeleted && e.folder) {
      while (!nextLive || (!nextLive.done && compareKeys(nextLive.value.key, e.key) < 0)) nextLive = await live.next();
      e.deleted = nextLive.value?.key !== e.key;
    }
    sharedFolders.delete(e.key);
    // The empty object that represents the folder itself is not one of its entries.
    yield !e.noncurrent && (e.key !== folder || e.size) ? e : null;
  }
  for (const key of sharedFolders) yield { key, folder: true };
}

function sortEntries(browser, entries) {
  const { sort } = browser,
    direction = sort.startsWith("-") ? -1 : 1,
    valueOf = e => (sort.endsWith("size") ? e.size : sort.endsWith("time") && Date.parse(e.time)) || 0;
  return entries
    .map(e => ({ e, group: e.folder ? 0 : 1, value: valueOf(e), name: entryName(browser, e).replace(/\/$/, "") }))
    .sort((a, b) => a.group - b.group || direction * (a.value - b.value || compareNames(a.name, b.name)))
    .map(({ e }) => e);
}

// Unless they have chosen, members get the grid in a folder of which at least half of the files are pictures.
function prefersGrid({ s3, view, query }, entries) {
  if (view) return view === "grid";
  const pictures = entries.filter(isPicture).length;
  return !s3.key && !query && pictures > 0 && 2 * pictures >= entries.filter(e => !e.folder).length;
}

function viewLink({ url }, isGrid) {
  const view = isGrid ? "list" : "grid";
  return iconLink(view, "Show as a " + view, url({ view }));
}

function describeProgress({ query }, { entries, state, error }) {
  if (state === "failed") return error.message;
  if (state === "complete") return query && entries.length ? pluralize(entries.length, "result") : "";
  const count = formatNumber(entries.length);
  if (query) return state === "loading" ? `Searching… ${count} found so far` : `Stopped. ${count} found so far`;
  return state === "loading" ? "Loading…" : `Only the first ${count} items are shown and sorted.`;
}

function progressButton({ query }, listing) {
  return {
    loading: query && button("Stop", () => listing.stop(), "link"),
    paused: button(query ? "Continue" : "Load more", () => void listing.load(), "link"),
    failed: button("Try again", refresh, "link"),
  }[listing.state];
}

// emptyNotice returns two notices for an empty folder. The style sheet shows the second one during an upload, because
// the folder is listed again only when that has ended.
function emptyNotice({ s3, query }) {
  const notice = (selector, iconName, heading, ...advice) =>
    h(selector, icon(iconName), h("strong", heading), h("small", advice));
  if (query) return notice("div.blank", "search", "Nothing found", `No name in ${s3.bucket} contains “${query}”.`);
  const dropping = h("span.mouse-only", ", or drop files or folders here");
  return [
    notice("div.blank.when-idle", "folder", `No ${s3.noun}s here`, "Choose Upload files", dropping, "."),
    notice("div.blank.when-uploading", "upload", "An upload is in progress", "Its files appear when it has finished."),
  ];
}
