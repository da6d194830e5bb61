// The guest's page. It runs in one module with the scripts that it shares with the console; see page.go.

const $ = selector => document.querySelector(selector);

function element(tag, properties, ...children) {
  const e = Object.assign(document.createElement(tag), properties);
  e.append(...children);
  return e;
}

// reporting returns an event handler that runs an action, once at a time, and shows its error.
const reporting = action => async event => {
  const control = event?.currentTarget ?? {};
  event?.preventDefault();
  if (control.ariaBusy) return;
  control.ariaBusy = true;
  $("#error").textContent = "";
  await action().catch(error => ($("#error").textContent = error.message));
  control.ariaBusy = null;
};
const button = (action, ...content) => element("button", { onclick: reporting(action) }, ...content);

// Requests

const textOf = (parent, tag) => parent?.querySelector(tag)?.textContent;

// S3 words these errors for operators.
const guestMessages = {
  AccessDenied: "This link no longer allows that. Ask the person who sent it.",
  NoSuchKey: "This file has been moved or deleted.",
  QuotaExceeded: "The folder is full. Tell the person who sent the link.",
  InsufficientStorage: "The server has no room for this file. Tell the person who sent the link.",
  SlowDown: "The server is busy. Try again later.",
};

// send returns a successful XMLHttpRequest, which unlike fetch reports upload progress and parses XML. It waits
// for a busy node, for example if the guest has reached a rate limit.
async function send(method, url, { headers = {}, body, onprogress, signal, responseType = "" } = {}) {
  for (let delay = 1000; ; delay *= 2) {
    const request = Object.assign(new XMLHttpRequest(), { responseType });
    request.open(method, url);
    for (const header of Object.entries(headers)) request.setRequestHeader(...header);
    if (onprogress) request.upload.onprogress = onprogress;
    signal?.throwIfAborted();
    signal?.addEventListener("abort", () => request.abort());
    await new Promise(done => {
      request.onloadend = done;
      request.send(body);
    });
    const { status } = request;
    if (status >= 200 && status < 300) return request;

    // The upload queue has its own retries. The error of a HEAD request has no body to parse.
    const xml = responseType || !request.responseText ? null : request.responseXML,
      code = textOf(xml, "Code");
    if (status !== 503 || body instanceof FormData || delay > 8000) {
      const message = guestMessages[code] ?? textOf(xml, "Message") ?? request.response?.message;
      throw Object.assign(new Error(message ?? "The connection to the server failed."), { status, code });
    }
    await new Promise(done => setTimeout(done, delay));
  }
}

let link; // the response to the operation describe, with the proof of the password

// sign asks the node to sign one S3 request with this link.
async function sign(op, parameters) {
  const headers = { Authorization: "Bearer " + location.hash.slice(1) },
    body = JSON.stringify({ op, proof: link?.proof, ...parameters });
  return (await send("POST", "/.share", { headers, body, responseType: "json" })).response;
}

const signURL = async (op, path, from) => (await sign(op, { path, from })).url;

// With the download attribute, an error response cannot replace the page.
const saveURL = href => element("a", { href, download: "" }).click();

// downloadFile first reads one byte, because the page cannot see why a download fails.
async function downloadFile(file) {
  const url = await signURL("download", file.path);
  await send("GET", url, { headers: { Range: "bytes=0-0" } }).catch(error => {
    if (error.code !== "InvalidRange") throw error; // an empty file has no first byte
  });
  saveURL(url);
}

async function downloadFolder(folder) {
  // The page cannot see why a download fails, so it first asks for a summary, which fails in the same cases.
  const summary = await send("GET", await signURL("zip", folder), { headers: { Accept: "application/json" } }),
    { files, bytes } = JSON.parse(summary.responseText);
  saveURL(await signURL("zip", folder));
  $("#status").textContent = `Downloading ${files} ${files === 1 ? "file" : "files"} (${formatFileSize(bytes)}).`;
}

// Browsing

// listFolder yields the folders and files in a folder below the link's prefix.
async function* listFolder(folder) {
  let next;
  do {
    const xml = (await send("GET", await signURL("list", folder, next))).responseXML;
    next = textOf(xml, "NextContinuationToken");
    for (const entry of xml.querySelectorAll("Contents, CommonPrefixes")) {
      const isFolder = entry.tagName === "CommonPrefixes",
        path = decodeURIComponent(textOf(entry, isFolder ? "Prefix" : "Key")).slice(link.prefix.length),
        name = path.slice(folder.length, isFolder ? -1 : undefined);
      if (path === folder) continue; // the folder's own marker
      yield { path, name: name || "/", isFolder, size: Number(textOf(entry, "Size")), etag: textOf(entry, "ETag") };
    }
    yield null;
  } while (next);
}

const folderName = folder => (link.prefix + folder).split("/").at(-2) || link.bucket;

let view; // the open folder and its listing
let shownEntries = [];

// enterFolder adds a history entry, so that a phone's back button returns to the previous folder.
async function enterFolder(folder) {
  history.pushState({ folder }, "");
  await showFolder(folder);
}

async function showFolder(folder) {
  view?.listing.stop();
  const listing = new Listing(listFolder(folder), () => view.listing === listing && showListing(listing));
  view = { folder, listing };
  showEntries([]);
  entryList.count = entriesPerScroll;
  document.title = $("h1").textContent = folderName(folder);
  $("h1").focus();
  $("#parent").hidden = !folder;
  $("#parent").onclick = reporting(() => enterFolder(folder.replace(/[^/]*\/$/, "")));
  $("#download-all").onclick = reporting(() => downloadFolder(folder));
  $("#load-more").onclick = () => listing.load();
  listing.load();
}

function showListing({ entries, state, error }) {
  if (entries.length > shownEntries.length) showEntries(entries);
  const isEmpty = state === "complete" && !entries.length;
  $("#status").textContent = isEmpty ? "This folder is empty." : state === "loading" ? "Loading…" : "";
  $("#download-all").hidden = !entries.length;
  $("#load-more").hidden = state !== "paused";
  if (error) $("#error").textContent = error.message;
}

const isTile = entry => !entry.isFolder && ["image", "video"].includes(mediaKind(entry.name));

const entryList = new ScrollingList({
  render: renderEntry,
  parentOf: entry => $(isTile(entry) ? "#tiles" : "#rows"),
  more: $("#more"),
});

// showEntries shows {path, name, isFolder, size, etag} entries: first folders, then documents, then pictures.
function showEntries(entries) {
  const group = entry => (entry.isFolder ? 0 : isTile(entry) ? 2 : 1);
  shownEntries = entries.toSorted((a, b) => group(a) - group(b) || compareNames(a.name, b.name));
  entryList.show(shownEntries);
}

const mediaURL = file => signURL(mediaKind(file.name) === "image" ? "image" : "download", file.path);

async function openEntry(entry) {
  if (entry.isFolder) return enterFolder(entry.path);
  if (!mediaKind(entry.name)) return downloadFile(entry);
  const items = shownEntries.filter(e => !e.isFolder && mediaKind(e.name));
  openViewer({ items, index: items.indexOf(entry), url: mediaURL, download: downloadFile });
}

function renderEntry(entry) {
  const { path, name, isFolder, size, etag } = entry,
    frame = fileIcon(name, isFolder),
    opener = button(() => openEntry(entry), frame, element(isTile(entry) ? "small" : "span", {}, name));
  if (!isTile(entry)) return element("li", {}, opener, element("small", {}, isFolder ? "" : formatFileSize(size)));

  const read = async headers => (await send("GET", await mediaURL(entry), { headers, responseType: "blob" })).response;
  addThumbnail(frame, { id: `${path} ${etag}`, name, size, read });
  opener.className = "tile";
  return element("li", {}, opener);
}

// A link to one file

// describeFile returns the entry of the link's file.
async function describeFile() {
  const response = await send("HEAD", await signURL("head", "")).catch(error => {
    const message = { 403: guestMessages.AccessDenied, 404: guestMessages.NoSuchKey }[error.status];
    throw message ? new Error(message) : error;
  });
  const size = Number(response.getResponseHeader("Content-Length"));
  return { path: "", name: link.prefix.split("/").at(-1), size, etag: response.getResponseHeader("ETag") };
}

async function showSingleFile() {
  document.title = $("h1").textContent = link.prefix.split("/").at(-1);
  const file = await describeFile();
  showEntries([file]);
  $("#tiles").classList.add("single");
  if (mediaKind(file.name) === "image" && mayLoadWhole(file)) {
    const photo = element("img", { alt: "", src: await mediaURL(file) });
    photo.onload = () => $(".frame").append(photo);
  }
  Object.assign($("#download-all"), {
    textContent: "Download",
    hidden: false,
    onclick: reporting(() => downloadFile(file)),
  });
}

// Uploading

const formatSizeLimit = () =>
  link.max_file_bytes < 1000 ? link.max_file_bytes + " bytes" : formatFileSize(link.max_file_bytes);

// uploadFile is the one step of a guest's upload. A guest cannot see whether an attempt without a response has stored
// the file, so a retry may store it twice.
async function uploadFile(file, { signal, progress }) {
  if (file.size > link.max_file_bytes) throw new Error(`Larger than ${formatSizeLimit()}.`);
  const { url, fields } = await sign("upload", { path: file.name, mtime: mtimeOf(file) }),
    body = new FormData(),
    onprogress = e => progress((file.size * e.loaded) / (e.total || 1));
  for (const field of fields) body.append(...field);
  body.append("file", file);
  await send("POST", url, { body, onprogress, signal }).catch(error => {
    // Retries are limited unless the server has refused the file, which also limits the number of duplicates.
    if (error.status === 0) throw brokenOff();
    if ([502, 503, 504].includes(error.status) && !["ServiceUnavailable", "SlowDown"].includes(error.code)) {
      error.retries = fewRetries;
    }
    throw error;
  });
}

function showUploadForm() {
  document.title = $("h1").textContent = "Upload to " + folderName("");
  $("#about").append(` Each file can have up to ${formatSizeLimit()}. The link does not show any files.`);
  $("#drop").hidden = false;
  const queue = new UploadQueue(),
    toUpload = file => ({ name: file.name, file, send: retry => retry(attempt => uploadFile(file, attempt)) });
  $("#picker").onchange = event => {
    queue.add([...event.target.files].map(toUpload));
    event.target.value = "";
  };
  document.ondragover = event => event.preventDefault();
  document.ondrop = event => {
    event.preventDefault();

    // A dropped folder appears as a file, often an empty one, which must not be stored and reported as uploaded.
    const refuse = () => Promise.reject(new Error("Folders cannot be uploaded. Choose the files in them.")),
      uploads = [];
    for (const item of event.dataTransfer.items) {
      const file = item.getAsFile();
      if (!file) continue;
      uploads.push(item.webkitGetAsEntry()?.isDirectory ? { name: file.name, file, send: refuse } : toUpload(file));
    }
    queue.add(uploads);
  };
}

// Opening the link

async function openLink(password) {
  try {
    link = await sign("describe", { password });
  } catch (error) {
    if (error.status !== 401) throw error;
    $("#unlock").hidden = false;
    $("#password").focus();
    $("#password").select();
    if (password) throw error;
    return;
  }
  $("#unlock").remove();

  $("#about").textContent = `This link is valid until ${formatTime(link.expires)}.`;
  if (link.upload) return showUploadForm();
  if (link.file) return showSingleFile();
  addEventListener("popstate", () => reporting(followHistory)());
  await followHistory();
}

async function followHistory() {
  const folder = history.state?.folder ?? "";
  if (folder !== view?.folder) await showFolder(folder);
}

addEventListener("hashchange", () => location.reload());
$("#unlock").onsubmit = reporting(() => openLink($("#password").value));
reporting(openLink)();
