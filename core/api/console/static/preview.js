// Previews, thumbnails and share links. Object content is shown only as text or in a media element, so it cannot
// run scripts.

import { session } from "./api.js";
import {
  badge,
  button,
  command,
  copyDialog,
  dialog,
  dropdown,
  formDialog,
  formatSize,
  formatTime,
  h,
  link,
  timeZone,
} from "./ui.js";
import { drawThumbnail, mediaKind, openViewer } from "./viewer.js";

// Size limits for text previews, image previews and the sources of thumbnails, in bytes.
const textMax = 64_000,
  imageMax = 50e6,
  thumbnailSourceMax = 8e6;

const mediaSeconds = 600; // the lifetime of the URL of a video or an audio file

const thumbnailPixels = 160,
  thumbnailsCached = 250;

const thumbnails = new Map(); // canvases, or null for unusable images, by bucket, key and ETag
let thumbnailQueue = Promise.resolve();

// thumbnail returns an object's icon. For a raster image, it becomes a thumbnail once it is scrolled into view.
export function thumbnail(s3, o) {
  const icon = h("span.icon.file");
  const wanted = /\.(avif|gif|jpe?g|png|webp)$/i.test(o.key) && o.size > 0 && o.size <= thumbnailSourceMax;
  if (!wanted || navigator.connection?.saveData) return icon;
  const observer = new IntersectionObserver(changes => {
    if (!changes.some(change => change.isIntersecting)) return;
    observer.disconnect();
    // One image is loaded at a time, and none after the user has left the page.
    thumbnailQueue = thumbnailQueue.then(async () => {
      if (!icon.isConnected) return;
      const id = `${s3.uri(o.key)} ${o.etag}`;
      if (thumbnails.size >= thumbnailsCached) thumbnails.clear();
      if (!thumbnails.has(id)) thumbnails.set(id, await loadThumbnail(s3, o).catch(() => null));
      if (thumbnails.get(id)) icon.replaceWith(thumbnails.get(id));
    });
  });
  observer.observe(icon);
  return icon;
}

async function loadThumbnail(s3, o) {
  const canvas = await drawThumbnail((await s3.sign("image", o.key)).url, thumbnailPixels);
  canvas?.classList.add("icon");
  return canvas;
}

export const download = async (s3, key, version) => link((await s3.sign("download", key, { version })).url).click();

// viewMedia opens the viewer at one of the entries of a folder.
export function viewMedia(s3, entries, current) {
  const items = entries.filter(e => !e.deleted && mediaKind(e.key)).map(e => ({ ...e, name: e.key.split("/").at(-1) }));
  const sign = key =>
    mediaKind(key) === "image" ? s3.sign("image", key) : s3.sign("download", key, { seconds: mediaSeconds });
  openViewer({
    items,
    index: items.findIndex(item => item.key === current.key),
    url: async item => (await sign(item.key)).url,
    download: item => download(s3, item.key),
  });
}

export async function previewObject(s3, o) {
  dialog(
    o.key,
    [
      h("small", `${formatSize(o.size)} · ${formatTime(o.time)}`),
      o.size && (await previewContent(s3, o)),
      s3.key && command`aws s3 cp ${s3.uri(o.key)} .`,
    ],
    "Close",
    button("Download", () => download(s3, o.key), "primary"),
  );
}

async function previewContent(s3, o) {
  const start = await s3.send("get", o.key, { range: `bytes=0-${textMax - 1}` });
  if (start.getResponseHeader("Content-Type").startsWith("image/") && o.size <= imageMax) {
    return h("img", { src: (await s3.sign("get", o.key)).url, alt: "Preview of " + o.key });
  }
  if (/[\0-\x08]/.test(start.responseText)) return h("p.empty", `No preview is available for this ${s3.noun}.`);
  return [
    h("pre", { tabindex: 0 }, start.responseText),
    o.size > textMax && h("small", `Showing the first ${formatSize(textMax)}.`),
  ];
}

// loopbackWarning explains that a URL works only on this computer. It returns null for any other URL.
export function loopbackWarning(url) {
  const { hostname } = new URL(url);
  if (!/^(127(\.\d+){3}|\[::1\]|(.*\.)?localhost)$/.test(hostname)) return null;
  return h(
    "div",
    badge("warn", `This address works only on this computer, because it names ${hostname}.`),
    h(
      "small",
      session()?.scope
        ? "For other people, set admin.s3_url in the node's granary.toml to the public address of its S3 endpoint, " +
            "and restart the node."
        : "To use it elsewhere, ask an administrator to set the server's public address (admin.s3_url).",
    ),
  );
}

export const shareObject = (s3, o) =>
  formDialog(
    "Share " + o.key,
    dropdown("Valid for", "seconds", [
      [3600, "1 hour"],
      [86400, "1 day"],
      [604800, "7 days"],
    ]),
    {
      submitLabel: "Create link",
      cliCommand: v => command`aws s3 presign ${s3.uri(o.key)} --expires-in ${v.seconds}`,
      async run({ seconds }) {
        const { url, expires } = await s3.sign("get", o.key, { seconds });
        const note = `Anyone with this URL can read the object until ${formatTime(expires)} (${timeZone}).`;
        copyDialog("Share link", note, url, loopbackWarning(url));
      },
    },
  );
