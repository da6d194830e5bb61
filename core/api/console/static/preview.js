// Previews, thumbnails and share links. Object content is shown only as text or as an image, so it cannot run
// scripts.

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

// Size limits for text previews, image previews and the sources of thumbnails, in bytes.
const textMax = 64_000,
  imageMax = 50e6,
  thumbnailSourceMax = 8e6;

// A small file can describe a huge image, so pixelsMax limits the memory for decoding a thumbnail's source.
const pixelsMax = 50e6,
  thumbnailPixels = 96,
  thumbnailsCached = 500;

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
      if (!thumbnails.has(id)) thumbnails.set(id, await drawThumbnail(s3, o).catch(() => null));
      if (thumbnails.get(id)) icon.replaceWith(thumbnails.get(id));
    });
  });
  observer.observe(icon);
  return icon;
}

// drawThumbnail returns a canvas with the central square of an image, or null if the image has too many pixels.
// Browsers know the dimensions of a loaded image before they decode it.
async function drawThumbnail(s3, o) {
  const { url } = await s3.sign("image", o.key);
  const image = await new Promise((loaded, onerror) =>
    h("img", { onload: event => loaded(event.target), onerror, src: url }),
  );
  const { naturalWidth: width, naturalHeight: height } = image,
    side = Math.min(width, height);
  if (width * height > pixelsMax) return null;
  const canvas = h("canvas.icon", { width: thumbnailPixels, height: thumbnailPixels, "aria-hidden": true });
  const context = Object.assign(canvas.getContext("2d"), { imageSmoothingQuality: "high" });
  context.drawImage(image, (width - side) / 2, (height - side) / 2, side, side, 0, 0, canvas.width, canvas.height);
  return canvas;
}

export const download = async (s3, key, version) => link((await s3.sign("download", key, { version })).url).click();

export async function previewObject(s3, o) {
  dialog(
    o.key,
    [
      h("small", `${formatSize(o.size)} · ${formatTime(o.time)}`),
      o.size && (await previewContent(s3, o)),
      command`aws s3 cp ${s3.uri(o.key)} .`,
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
  if (/[\0-\x08]/.test(start.responseText)) return h("p.empty", "No preview is available for this object.");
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
      "For other people, set admin.s3_url in the node's granary.toml to the public address of its S3 endpoint, " +
        "and restart the node.",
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
