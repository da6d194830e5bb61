// Finds the small preview that cameras embed in a JPEG file. Source: CIPA DC-008 (Exif 2.32), 4.5.4 to 4.6.5.
//
// The file may be a stranger's. The parser reads at most segmentsMax segment headers and three directories, follows
// no chain of offsets, and stays within the Exif segment, which has at most 64 KiB.

// exifBytesMax is the length of a file's beginning that holds the largest Exif segment and a few small ones before it.
export const exifBytesMax = 66 * 1024;

const segmentsMax = 16;

const exifTags = {
  orientation: 0x0112,
  previewOffset: 0x0201,
  previewLength: 0x0202,
  exifDirectory: 0x8769,
  width: 0xa002,
  height: 0xa003,
};

// findPreview takes the beginning of a file as an ArrayBuffer. It returns null if that has no intact preview, and
// otherwise {jpeg, orientation, width, height}: the preview's bytes, the Exif orientation from 1 to 8, and the size of
// the full image in pixels, which is undefined if the camera has not recorded it.
export function findPreview(buffer) {
  try {
    const segment = findExifSegment(new DataView(buffer));
    return segment && readPreview(new DataView(segment));
  } catch (error) {
    if (error instanceof RangeError) return null; // DataView has refused an offset
    throw error;
  }
}

// findExifSegment returns a copy of the TIFF structure in the segment APP1.
function findExifSegment(file) {
  if (file.getUint16(0) !== 0xffd8) return null;
  for (let i = 0, start = 2; i < segmentsMax; i++) {
    const marker = file.getUint16(start),
      end = start + 2 + file.getUint16(start + 2);
    if (marker < 0xffe0) return null; // the metadata has ended
    if (marker === 0xffe1 && file.getUint32(start + 4) === 0x45786966) return file.buffer.slice(start + 10, end);
    start = end;
  }
  return null;
}

function readPreview(tiff) {
  const littleEndian = tiff.getUint16(0) === 0x4949,
    short = offset => tiff.getUint16(offset, littleEndian),
    long = offset => tiff.getUint32(offset, littleEndian);
  if (short(2) !== 42) return null;

  // A directory has a count, entries of 12 bytes, and the offset of the next directory. All the tags that matter
  // here hold one SHORT (type 3) or one LONG in the entry itself.
  const readDirectory = offset => {
    const values = new Map(),
      end = offset + 2 + 12 * short(offset);
    for (let entry = offset + 2; entry < end; entry += 12) {
      values.set(short(entry), short(entry + 2) === 3 ? short(entry + 8) : long(entry + 8));
    }
    return { get: name => values.get(exifTags[name]), next: long(end) };
  };

  const image = readDirectory(long(4));
  if (!image.next) return null;
  const preview = readDirectory(image.next),
    details = image.get("exifDirectory") ? readDirectory(image.get("exifDirectory")) : null,
    jpeg = new Uint8Array(tiff.buffer, preview.get("previewOffset") ?? 0, preview.get("previewLength") ?? 0),
    orientation = image.get("orientation");
  if (jpeg[0] !== 0xff || jpeg[1] !== 0xd8) return null;
  return {
    jpeg,
    orientation: orientation >= 1 && orientation <= 8 ? orientation : 1,
    width: details?.get("width"),
    height: details?.get("height"),
  };
}
