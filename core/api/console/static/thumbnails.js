// Thumbnails are made in the browser, so that no node decodes a stranger's image. For a camera's photo, the browser
// reads only the beginning of the file, which holds a preview. Any other image is downloaded in full, and therefore
// only while it is on the screen.

import { exifBytesMax, findPreview } from "./exif.js";

const thumbnailPixelsMax = 256, // of each side
  thumbnailBytesKept = 64 * 2 ** 20, // about 1,100 previews of 160 by 120 pixels
  wholeImageBytesMax = 20e6,
  wholeImagePixelsMax = 50e6;

// The most concurrent downloads. Browsers open six connections to a host, and the rest of the page needs some too.
const loadsMax = { preview: 3, whole: 2 };

// A record is {next, canvas}, where next is the download to try: "preview", "whole", or null if none is left.
const thumbnailRecords = new Map(), // by the ID of the file, the least recently seen first
  frameFiles = new WeakMap(),
  activeLoads = { preview: 0, whole: 0 };
let decodesHEIC = true; // until one has failed; only Safari can

const nearFrames = watchFrames("400px"),
  visibleFrames = watchFrames("0px");

function watchFrames(rootMargin) {
  const frames = new Set();
  const update = changes => {
    for (const { target, isIntersecting } of changes) frames[isIntersecting ? "add" : "delete"](target);
    fillFrames();
  };
  return Object.assign(frames, { observer: new IntersectionObserver(update, { rootMargin }) });
}

// addThumbnail appends a canvas to the element frame once that is scrolled into view, if the file is an image. id
// must change with the file's content. read(headers) downloads the file with these request headers, as a Blob.
export function addThumbnail(frame, { id, name, size, read }) {
  if (!size || !/\.(avif|bmp|gif|hei[cf]|jpe?g|png|webp)$/i.test(name)) return;
  frameFiles.set(frame, { id, name, size, read });
  for (const { observer } of [nearFrames, visibleFrames]) observer.observe(frame);
  const canvas = thumbnailRecords.get(id)?.canvas;
  if (canvas) frame.append(canvas);
}

export const forgetThumbnails = () => thumbnailRecords.clear();

function fillFrames() {
  for (const frame of [...visibleFrames, ...nearFrames]) {
    if (!frame.isConnected) continue;
    const file = frameFiles.get(frame),
      record = thumbnailRecords.get(file.id) ?? { next: /\.jpe?g$/i.test(file.name) ? "preview" : "whole" };
    thumbnailRecords.delete(file.id);
    thumbnailRecords.set(file.id, record);
    if (record.canvas && record.canvas.parentNode !== frame) frame.append(record.canvas);

    const isWanted = record.next === "preview" || (record.next && visibleFrames.has(frame) && mayLoadWhole(file));
    if (isWanted && activeLoads[record.next] < loadsMax[record.next]) loadThumbnail(frame, file, record);
  }
  evictThumbnails();
}

const isHEIC = file => /\.hei[cf]$/i.test(file.name);
export const mayLoadWhole = file =>
  file.size <= wholeImageBytesMax && !navigator.connection?.saveData && (decodesHEIC || !isHEIC(file));

function evictThumbnails() {
  const cost = ({ canvas }) => 4096 + (canvas ? 4 * canvas.width ** 2 : 0);
  let bytes = 0;
  for (const record of thumbnailRecords.values()) bytes += cost(record);

  // The last records belong to the frames near the screen. Without them, the downloads would never end.
  for (const [id, record] of thumbnailRecords) {
    if (bytes <= thumbnailBytesKept || thumbnailRecords.size <= nearFrames.size) break;
    bytes -= cost(record);
    record.canvas?.remove();
    thumbnailRecords.delete(id);
  }
}

async function loadThumbnail(frame, file, record) {
  const step = record.next;
  record.next = null;
  activeLoads[step]++;
  try {
    const blob = await file.read(step === "preview" ? { Range: `bytes=0-${exifBytesMax - 1}` } : {}),
      preview = step === "preview" && findPreview(await blob.slice(0, exifBytesMax).arrayBuffer());
    if (preview) record.canvas = await drawThumbnail(preview.jpeg, preview);
    if (!record.canvas) {
      if (step === "whole" || blob.size >= file.size) record.canvas = await drawThumbnail(blob);
      else record.next = "whole";
    }
    if (isHEIC(file) && !record.canvas) decodesHEIC = false;
  } catch {
    // The download is repeated when the frame is next scrolled into view. Opening the photo shows the reason.
    record.next = step;
    nearFrames.delete(frame);
    visibleFrames.delete(frame);
  }
  activeLoads[step]--;
  fillFrames();
}

// The matrices that turn an image upright around its center, for the Exif orientations 1 to 8.
const uprightMatrices = [
  [1, 0, 0, 1],
  [-1, 0, 0, 1],
  [-1, 0, 0, -1],
  [1, 0, 0, -1],
  [0, 1, 1, 0],
  [0, 1, -1, 0],
  [0, -1, -1, 0],
  [0, -1, 1, 0],
];

// drawThumbnail returns a canvas with the central square of an image, or null if the image is damaged or has too many
// pixels. The second argument describes the photo of which the image is a preview. Browsers turn a whole photo upright
// by themselves.
async function drawThumbnail(bytes, { orientation = 1, width, height } = {}) {
  // Under this type, browsers decode every raster format, but never SVG.
  const image = new Image(),
    src = URL.createObjectURL(new Blob([bytes], { type: "image/png" }));
  try {
    // A small file can describe a huge image, but browsers know the dimensions before they decode it.
    await new Promise((onload, onerror) => Object.assign(image, { onload, onerror, src }));
    const { naturalWidth: w, naturalHeight: h } = image;
    if (w * h > wholeImagePixelsMax) return null;

    // Cameras pad the preview of a 3:2 or 16:9 photo with black bars.
    const shape = width && height ? Math.max(9 / 16, Math.min(width / height, height / width)) : 1,
      side = Math.min(w, h, Math.floor(shape * Math.max(w, h)) || 1),
      pixels = Math.min(side, thumbnailPixelsMax);

    const canvas = Object.assign(document.createElement("canvas"), { width: pixels, height: pixels }),
      context = Object.assign(canvas.getContext("2d"), { imageSmoothingQuality: "high" });
    context.setTransform(...uprightMatrices[orientation - 1], pixels / 2, pixels / 2);
    context.drawImage(image, (w - side) / 2, (h - side) / 2, side, side, -pixels / 2, -pixels / 2, pixels, pixels);
    return canvas;
  } catch {
    return null;
  } finally {
    URL.revokeObjectURL(src);
  }
}
