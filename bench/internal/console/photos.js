// Generates a folder of JPEG photos that a person can tell apart in a screenshot.

import { mkdirSync, utimesSync, writeFileSync } from "node:fs";
import { withExif } from "./exif.js";

export const photoName = number => `IMG_${String(number).padStart(4, "0")}.JPG`;

// photoSize returns the width and the height. Every 50th photo has a camera's 12 megapixels. No two photos have the
// same size, so a check can tell which one a page shows.
export function photoSize(number) {
  if (number % 50 === 3) return [4000 + number, 3000];
  return number % 4 === 2 ? [480, 640 + number] : [640 + number, 480];
}

// photoDate returns the modification time: one photo an hour, from June 2019.
export const photoDate = number => new Date(Date.UTC(2019, 5, 15, number));

// drawPhoto runs in the browser, and returns a numbered landscape and its preview in base64. Like a camera, it stores
// a portrait on its side.
function drawPhoto([number, width, height]) {
  const newContext = (width, height) =>
    Object.assign(document.createElement("canvas"), { width, height }).getContext("2d", { willReadFrequently: true });
  const context = newContext(Math.max(width, height), Math.min(width, height)),
    { canvas } = context;
  if (height > width) context.setTransform(0, -1, 1, 0, 0, width);
  const fillCircle = (color, x, y, radius) => {
    context.fillStyle = color;
    context.beginPath();
    context.arc(x * width, y * height, radius * height, 0, 2 * Math.PI);
    context.fill();
  };
  const hue = 47 * number,
    position = (0.37 * number) % 1;
  fillCircle(`hsl(${hue} 60% 72%)`, 0.5, 0.5, 2);
  fillCircle("#fff6d5", 0.2 + 0.6 * position, 0.2, 0.1);
  fillCircle(`hsl(${hue + 60} 35% 42%)`, position, 1.3, 0.85);
  fillCircle(`hsl(${hue + 90} 35% 26%)`, 1 - position, 1.6, 0.95);
  Object.assign(context, { fillStyle: "white", font: `bold ${height / 4}px sans-serif`, textAlign: "center" });
  context.fillText(number, width / 2, 0.75 * height);

  // Noise makes the files about as large as real photos with as many pixels.
  const image = context.getImageData(0, 0, canvas.width, canvas.height),
    pixels = image.data;
  for (let i = 1, state = number; i < pixels.length; i += 4) {
    state = (Math.imul(state, 1664525) + 1013904223) | 0;
    pixels[i] += state >> 27;
  }
  context.putImageData(image, 0, 0);

  const preview = newContext(160, 120),
    previewHeight = (160 * canvas.height) / canvas.width;
  preview.drawImage(canvas, 0, (120 - previewHeight) / 2, 160, previewHeight);
  return [canvas, preview.canvas].map(c => c.toDataURL("image/jpeg", 0.9).split(",")[1]);
}

// writePhotos writes the photos 1 to count, using a page's JPEG encoder. Their maker notes have up to 60 KB.
export async function writePhotos(page, folder, count, sizeOf = photoSize) {
  mkdirSync(folder, { recursive: true });
  for (let number = 1; number <= count; number++) {
    const [width, height] = sizeOf(number),
      [jpeg, preview] = (await page.evaluate(drawPhoto, [number, width, height])).map(b => Buffer.from(b, "base64")),
      file = `${folder}/${photoName(number)}`;
    const exif = {
      preview,
      orientation: height > width ? 6 : 1,
      size: [Math.max(width, height), Math.min(width, height)],
      notesBytes: Math.min(1000 * ((7 * number) % 61), 65_000 - preview.length),
    };
    writeFileSync(file, withExif(jpeg, exif));
    utimesSync(file, photoDate(number), photoDate(number));
  }
}
