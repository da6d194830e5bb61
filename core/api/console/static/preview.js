// Previews, thumbnails and share links. Object content is shown only as text, in a media element, or in the browser's
// PDF viewer at the origin of S3, so it cannot run scripts in the console.

import { session } from "./api.js";
import { download } from "./download.js";
import { fileIcon } from "./icons.js";
import { formatFileSize } from "./listing.js";
import { addThumbnail, forgetThumbnails } from "./thumbnails.js";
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
  timeZone,
} from "./ui.js";
import { closeOnBack, mediaKind, openViewer } from "./viewer.js";

// Size limits for the previews of text and of images, in bytes.
const textMax = 64_000,
  imageMax = 50e6;

const mediaSeconds = 600; // the lifetime of the URL of a video, an audio file or a PDF

addEventListener("sessionchange", forgetThumbnails);

// thumbnail returns an object's icon. For a raster image, it becomes a thumbnail once it is scrolled into view.
export function thumbnail(s3, o) {
  const frame = fileIcon(o.key);
  const read = async headers => {
    const response = await fetch((await s3.sign("image", o.key)).url, { headers, cache: "no-store" });
    if (!response.ok) throw new Error(`The download failed with status ${response.status}.`);
    return response.blob();
  };
  addThumbnail(frame, { id: `${s3.uri(o.key)} ${o.etag}`, name: o.key, size: o.size, read });
  return frame;
}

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

// openPDF shows a file in a new tab, which has the origin of S3 and no reference to this page.
export async function openPDF(s3, o) {
  // The tab is opened before the URL is signed, because browsers allow that only right after a click.
  const tab = navigator.pdfViewerEnabled && open();
  if (!tab) return previewObject(s3, o);
  tab.opener = null;
  try {
    tab.location.replace((await s3.sign("pdf", o.key, { seconds: mediaSeconds })).url);
  } catch (error) {
    tab.close();
    throw error;
  }
}

export async function previewObject(s3, o) {
  const form = dialog(
    s3.key ? o.key : o.key.split("/").at(-1),
    [
      h("small", s3.key ? `${formatSize(o.size)} · ${formatTime(o.time)}` : formatFileSize(o.size)),
      o.size && (await previewContent(s3, o)),
      s3.key && command`aws s3 cp ${s3.uri(o.key)} .`,
    ],
    "Close",
    button("Download", () => download(s3, o.key), "primary"),
  );
  closeOnBack(form.parentElement);
}

async function previewContent(s3, o) {
  const start = await s3.send("get", o.key, { range: `bytes=0-${textMax - 1}` });
  if (start.getResponseHeader("Content-Type").startsWith("image/") && o.size <= imageMax) {
    return h("img", { src: (await s3.sign("get", o.key)).url, alt: "Preview of " + o.key });
  }
  if (/^%PDF-|[\0-\x08]/.test(start.responseText)) {
    return h("div.blank", fileIcon(o.key), h("small", `Download this ${s3.noun} to open it with an app.`));
  }
  return [
    h("pre", { tabindex: 0 }, start.responseText),
    o.size > textMax && h("small", "Only the beginning is shown."),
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
        : "To use it elsewhere, ask an administrator to set the server's public address.",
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
