// The guest's page. It runs in one module with the console's viewer and with thumbnails.js; see page.go.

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

function formatSize(bytes) {
  const power = Math.floor(Math.log10(Math.max(1, bytes)) / 3);
  return power ? `${(bytes / 1000 ** power).toFixed(1)} ${" KMGTP"[power]}B` : `${bytes} B`;
}

// Requests

const textOf = (parent, tag) => parent?.querySelector(tag)?.textContent;

// S3 words these errors for operators.
const guestMessages = {
  AccessDenied: "This link no longer allows that. Ask the person who sent it.",
  QuotaExceeded: "The folder is full. Tell the person who sent the link.",
  SlowDown: "The server is busy. Try again later.",
};

// send returns a successful XMLHttpRequest, which unlike fetch reports upload progress and parses XML. It waits
// for a busy node, for example if the guest has reached a rate limit.
async function send(method, url, { headers = {}, body, onprogress, responseType = "" } = {}) {
  for (let delay = 1000; ; delay *= 2) {
    const request = Object.assign(new XMLHttpRequest(), { responseType });
    request.open(method, url);
    for (const header of Object.entries(headers)) request.setRequestHeader(...header);
    if (onprogress) request.upload.onprogress = onprogress;
    await new Promise(done => {
      request.onloadend = done;
      request.send(body);
    });
    const { status } = request;
    if (status >= 200 && status < 300) return request;

    // A failed upload may have been stored, unless a limit has refused it.
    const xml = responseType ? null : request.responseXML,
      code = textOf(xml, "Code"),
      repeatable = !(body instanceof FormData) || code === "SlowDown";
    if (status !== 503 || !repeatable || delay > 8000) {
      const message = guestMessages[code] ?? textOf(xml, "Message") ?? request.response?.message;
      throw Object.assign(new Error(message ?? "The connection to the server failed."), { status });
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
const downloadFile = async file => saveURL(await signURL("download", file.path));

async function downloadFolder(folder) {
  // The page cannot see why a download fails, so it first asks for a summary, which fails in the same cases.
  const summary = await send("GET", await signURL("zip", folder), { headers: { Accept: "application/json" } }),
    { files, bytes } = JSON.parse(summary.responseText);
  saveURL(await signURL("zip", folder));
  $("#status").textContent = `Downloading ${files} ${files === 1 ? "file" : "files"} (${formatSize(bytes)}).`;
}

// Browsing

// listFolder returns one page of a folder below the link's prefix, and the token of the next.
async function listFolder(folder, next) {
  let xml;
  do {
    xml = (await send("GET", await signURL("list", folder, next))).responseXML;
    next = textOf(xml, "NextContinuationToken");
  } while (next && !xml.querySelector("Contents, CommonPrefixes")); // a page of deleted keys is empty

  const readEntries = (selector, tag) =>
    [...xml.querySelectorAll(selector)].map(entry => {
      const path = decodeURIComponent(textOf(entry, tag)).slice(link.prefix.length);
      return { path, name: path.slice(folder.length), size: Number(textOf(entry, "Size")) };
    });
  const files = readEntries("Contents", "Key").filter(file => file.name); // without the folder's own marker
  return { folders: readEntries("CommonPrefixes", "Prefix"), files, next };
}

const folderName = folder => (link.prefix + folder).split("/").at(-2) || link.bucket;

let view; // the open folder, and its files that the viewer can show

// enterFolder adds a history entry, so that a phone's back button returns to the previous folder.
async function enterFolder(folder) {
  history.pushState({ folder }, "");
  await showFolder(folder);
}

async function showFolder(folder) {
  const opened = (view = { folder, media: [] }),
    page = await listFolder(folder),
    isEmpty = !page.folders.length && !page.files.length && !page.next;
  if (view !== opened) return;

  clearThumbnails();
  $("#rows").replaceChildren();
  $("#tiles").replaceChildren();
  document.title = $("h1").textContent = folderName(folder);
  $("#status").textContent = isEmpty ? "This folder is empty." : "";
  $("#parent").hidden = !folder;
  $("#parent").onclick = reporting(() => enterFolder(folder.replace(/[^/]*\/$/, "")));
  $("#download-all").hidden = isEmpty;
  $("#download-all").onclick = reporting(() => downloadFolder(folder));
  appendPage(opened, page);
  $("h1").focus();
}

function appendPage(opened, { folders, files, next }) {
  if (view !== opened) return;
  const addRow = (name, detail, action) =>
    $("#rows").append(element("li", {}, button(action, name), element("small", {}, detail)));
  for (const { name, path } of folders) addRow(name, "Folder", () => enterFolder(path));
  for (const file of files) {
    if (mediaKind(file.name)) addTile(file, opened.media);
    else addRow(file.name, formatSize(file.size), () => downloadFile(file));
  }
  $("#more").hidden = !next;
  $("#more").onclick = reporting(async () => appendPage(opened, await listFolder(opened.folder, next)));
}

function addTile(file, media) {
  const kind = mediaKind(file.name),
    index = media.push(file) - 1,
    frame = element("span", { ariaHidden: true }, { image: "Photo", video: "Video", audio: "Audio" }[kind]);
  const url = item => signURL(mediaKind(item.name) === "image" ? "image" : "download", item.path),
    show = async () => openViewer({ items: media, index, url, download: downloadFile });
  $("#tiles").append(element("li", {}, button(show, frame, element("small", {}, file.name))));
  if (kind !== "image") return;
  addThumbnail(frame, file.size, async () => (await send("GET", await url(file), { responseType: "blob" })).response);
}

// Uploading

async function uploadFile(file, status) {
  if (file.size > link.max_file_bytes) throw new Error(`Larger than ${formatSize(link.max_file_bytes)}.`);
  const { url, fields } = await sign("upload", { path: file.name }),
    body = new FormData(),
    onprogress = e => (status.textContent = `${Math.floor((100 * e.loaded) / (e.total || 1))} %`);
  for (const field of fields) body.append(...field);
  body.append("file", file);
  await send("POST", url, { body, onprogress });
}

async function uploadFiles(files) {
  const statuses = files.map(() => element("small", {}, "Waiting")),
    preventUnload = event => event.preventDefault();
  $("#uploads").append(...files.map((file, i) => element("li", {}, file.name, statuses[i])));
  $("#picker").value = "";
  addEventListener("beforeunload", preventUnload);
  for (const [i, file] of files.entries()) {
    statuses[i].textContent = await uploadFile(file, statuses[i]).then(() => "Uploaded", e => "Failed: " + e.message);
  }
  removeEventListener("beforeunload", preventUnload);
}

function showUploadForm() {
  document.title = $("h1").textContent = "Upload to " + folderName("");
  $("#about").append(` Each file can have up to ${formatSize(link.max_file_bytes)}. The link does not show any files.`);
  $("#drop").hidden = false;
  $("#picker").onchange = event => uploadFiles([...event.target.files]);
  document.ondragover = event => event.preventDefault();
  document.ondrop = event => {
    event.preventDefault();
    uploadFiles([...event.dataTransfer.files]);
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

  const until = new Date(link.expires).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "short" });
  $("#about").textContent = `This link is valid until ${until}.`;
  if (link.upload) return showUploadForm();
  addEventListener("popstate", () => reporting(followHistory)());
  await followHistory();
}

async function followHistory() {
  const folder = history.state?.folder ?? "";
  $("dialog")?.close();
  if (folder !== view?.folder) await showFolder(folder);
}

addEventListener("hashchange", () => location.reload());
$("#unlock").onsubmit = reporting(() => openLink($("#password").value));
reporting(openLink)();
