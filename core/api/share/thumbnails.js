// Thumbnails are made in the browser, so that no node decodes a stranger's image. Only tiles near the viewport
// are loaded, and the limits below bound the memory whatever the size of the folder.

const thumbnailPixels = 256,
  thumbnailsKept = 256, // 64 MiB of pixels
  thumbnailLoadsMax = 2,
  thumbnailSourceBytesMax = 30e6;

const imageLoaders = new WeakMap(), // by frame
  visibleFrames = new Set(),
  filledFrames = new Set(); // frames whose thumbnail is loading, drawn or impossible, oldest first
let thumbnailLoads = 0;

const frameObserver = new IntersectionObserver(
  changes => {
    for (const { target, isIntersecting } of changes) visibleFrames[isIntersecting ? "add" : "delete"](target);
    fillVisibleFrames();
  },
  { rootMargin: "200px" },
);

// addThumbnail puts a thumbnail into an element once that is scrolled into view. load returns the image as a Blob.
function addThumbnail(frame, bytes, load) {
  if (!bytes || bytes > thumbnailSourceBytesMax || navigator.connection?.saveData) return;
  imageLoaders.set(frame, load);
  frameObserver.observe(frame);
}

function clearThumbnails() {
  frameObserver.disconnect();
  visibleFrames.clear();
  filledFrames.clear();
}

function fillVisibleFrames() {
  for (const frame of filledFrames) {
    if (filledFrames.size < thumbnailsKept) break;
    if (visibleFrames.has(frame)) continue;
    filledFrames.delete(frame);
    frame.querySelector("canvas")?.remove();
  }
  for (const frame of visibleFrames) {
    if (thumbnailLoads < thumbnailLoadsMax && !filledFrames.has(frame)) fillFrame(frame);
  }
}

async function fillFrame(frame) {
  thumbnailLoads++;
  filledFrames.add(frame);
  try {
    const url = URL.createObjectURL(await imageLoaders.get(frame)()),
      canvas = await drawThumbnail(url, thumbnailPixels).catch(() => null);
    URL.revokeObjectURL(url);
    if (canvas && filledFrames.has(frame)) frame.append(canvas);
  } catch {
    // The download is repeated when the tile is next scrolled into view. Opening the photo shows the reason.
    filledFrames.delete(frame);
    visibleFrames.delete(frame);
  }
  thumbnailLoads--;
  fillVisibleFrames();
}
