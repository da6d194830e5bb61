// Writes the Exif segment of a camera: the orientation, the size, maker notes, and behind them a preview.
// Source: CIPA DC-008 (Exif 2.32), 4.5.4 to 4.6.5.

import { randomBytes } from "node:crypto";

// withExif returns a JPEG file with an Exif segment after its first marker. preview is a JPEG file, or undefined.
export function withExif(jpeg, { preview, orientation = 1, size: [width, height], notesBytes = 0, bigEndian }) {
  const [short, long, bytes] = [3, 4, 7], // types of values
    [imageAt, detailsAt, previewDirectoryAt, notesAt] = [8, 38, 80, 122],
    previewAt = notesAt + notesBytes,
    tiff = Buffer.concat([Buffer.alloc(notesAt), randomBytes(notesBytes), preview ?? Buffer.alloc(0)]),
    write = (length, offset, value) => tiff[bigEndian ? "writeUIntBE" : "writeUIntLE"](value, offset, length);
  const writeDirectory = (offset, entries, next = 0) => {
    write(2, offset, entries.length);
    for (const [i, [tag, type, value = 0, count = 1]] of entries.entries()) {
      const entry = offset + 2 + 12 * i;
      write(2, entry, tag);
      write(2, entry + 2, type);
      write(4, entry + 4, count);
      write(type === short ? 2 : 4, entry + 8, value);
    }
    write(4, offset + 2 + 12 * entries.length, next);
  };

  tiff.write(bigEndian ? "MM" : "II");
  write(2, 2, 42);
  write(4, 4, imageAt);
  writeDirectory(imageAt, [[0x0112, short, orientation], [0x8769, long, detailsAt]], preview && previewDirectoryAt);
  writeDirectory(detailsAt, [[0x927c, bytes, notesAt, notesBytes], [0xa002, long, width], [0xa003, short, height]]);
  writeDirectory(previewDirectoryAt, [[0x0103, short, 6], [0x0201, long, previewAt], [0x0202, long, preview?.length]]);

  const header = Buffer.from("\xff\xd8\xff\xe1..Exif\0\0", "latin1");
  header.writeUInt16BE(tiff.length + 8, 4); // fails if the segment is too long
  return Buffer.concat([header, tiff, jpeg.subarray(2)]);
}
