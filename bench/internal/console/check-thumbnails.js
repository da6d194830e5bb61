// Tests what thumbnails show and what they cost, for a member and for a guest.

import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { browser, press } from "./browser.js";
import { withExif } from "./exif.js";
import { loadModule, openPlace, password } from "./member.js";
import { expectText, followLink } from "./screens.js";

const orientations = [1, 2, 3, 4, 5, 6, 7, 8],
  fillerCount = 60, // photos that push last.jpg off the screen
  headerRange = "bytes=0-67583";

// drawQuarters runs in the browser. It returns a JPEG file with four colors, between black bars of the given height.
function drawQuarters([width, height, bar]) {
  const context = Object.assign(document.createElement("canvas"), { width, height }).getContext("2d");
  for (const [i, color] of ["#f00", "#0f0", "#00f", "#ff0"].entries()) {
    context.fillStyle = color;
    context.fillRect((i % 2) * (width / 2), i < 2 ? bar : height / 2, width / 2, height / 2 - bar);
  }
  return context.canvas.toDataURL("image/jpeg", 0.95).split(",")[1];
}

// writeAlbum writes each orientation with and without a preview, and returns one of the former.
async function writeAlbum(page, folder) {
  const draw = async (...shape) => Buffer.from(await page.evaluate(drawQuarters, shape), "base64"),
    jpeg = Buffer.concat([await draw(600, 400, 0), Buffer.alloc(100_000)]),
    preview = await draw(160, 120, 7),
    photo = options => withExif(jpeg, { size: [600, 400], ...options });
  mkdirSync(folder, { recursive: true });
  for (const orientation of orientations) {
    const notesBytes = orientation === 1 ? 65_535 - 130 - preview.length : 0, // the longest possible segment
      bigEndian = orientation % 2 === 0;
    writeFileSync(`${folder}/camera ${orientation}.jpg`, photo({ orientation, preview, notesBytes, bigEndian }));
    writeFileSync(`${folder}/bare ${orientation}.jpg`, photo({ orientation }));
  }
  writeFileSync(folder + "/damaged.jpg", photo({ preview: preview.subarray(0, 20) }));
  for (let i = 0; i < fillerCount; i++) writeFileSync(`${folder}/filler ${i}.jpg`, photo({ preview }));
  writeFileSync(folder + "/last.jpg", photo({}));
  for (let i = 0; i < 6; i++) writeFileSync(`${folder}/later ${i}.jpg`, photo({ preview }));
  return photo({ preview });
}

// recordDownloads returns a map from the name of each photo to the ranges that the page has requested.
function recordDownloads(page) {
  const downloads = new Map();
  page.on("request", request => {
    const name = decodeURIComponent(new URL(request.url()).pathname).match(/[^/]*(?=\.jpg$)/)?.[0];
    if (name) downloads.set(name, [...(downloads.get(name) ?? []), request.headers().range ?? "whole"]);
  });
  return downloads;
}

const tileOf = (page, name) => page.getByRole("button", { name: name + ".jpg", exact: true });

// readCorners returns the colors near the corners of a thumbnail, with one bit for each channel.
const readCorners = (page, name) =>
  tileOf(page, name)
    .locator("canvas")
    .evaluate(canvas => {
      const ends = [2, canvas.width - 3],
        read = (x, y) => canvas.getContext("2d").getImageData(x, y, 1, 1).data.map(value => value >> 7);
      return ends.flatMap(y => ends.map(x => read(x, y).join("")));
    });

async function checkAlbum(page, downloads) {
  // The browser itself turns a whole photo upright, which is the reference for its preview.
  const seen = new Set();
  for (const orientation of orientations) {
    const corners = await readCorners(page, "camera " + orientation);
    assert.deepEqual(corners, await readCorners(page, "bare " + orientation), "orientation " + orientation);
    assert.deepEqual(downloads.get("camera " + orientation), [headerRange]);
    seen.add(String(corners));
  }
  assert.equal(seen.size, orientations.length);
  assert.deepEqual(await readCorners(page, "damaged"), await readCorners(page, "bare 1"));

  // Just below the screen, a preview is loaded ahead, and a whole photo is not.
  assert.equal(downloads.get("last"), undefined);
  const scroll = tile => scrollBy(0, tile.getBoundingClientRect().top - innerHeight - 20);
  await Promise.all([page.waitForResponse(/last\.jpg/), tileOf(page, "last").evaluate(scroll)]);
  await readCorners(page, "later 5");
  assert.deepEqual(downloads.get("last"), [headerRange]);
  await tileOf(page, "last").scrollIntoViewIfNeeded();
  await readCorners(page, "last");
  assert.deepEqual(downloads.get("last"), [headerRange, "whole"]);
}

// checkCache expects a photo to be downloaded again only if it has changed, or in a new session.
async function checkCache(page, downloads, replacePhoto) {
  const revisit = async () => {
    await followLink(page, "All files");
    await followLink(page, "Album");
    await readCorners(page, "camera 1");
    await readCorners(page, "camera 2");
    return ["camera 1", "camera 2"].map(name => downloads.get(name).length);
  };
  assert.deepEqual(await revisit(), [1, 1]);
  replacePhoto("camera 2.jpg");
  assert.deepEqual(await revisit(), [1, 2]);

  await press(page, "Sign out");
  await page.getByLabel("User name").fill("anna");
  await page.getByLabel("Password", { exact: true }).fill(password);
  await page.keyboard.press("Enter");
  await readCorners(page, "camera 1");
  assert.equal(downloads.get("camera 1").length, 2);
}

// checkParser cuts a photo's metadata at every length, and sets each of its bytes to extreme values.
async function checkParser(page, photo) {
  const found = await (await loadModule(page, "exif.js")).evaluate(({ findPreview }, bytes) => {
    const parse = bytes => {
      const preview = findPreview(bytes.buffer);
      if (preview && !(preview.orientation >= 1 && preview.orientation <= 8)) throw new Error("bad orientation");
      return Boolean(preview);
    };
    const original = Uint8Array.from(bytes),
      lengths = Array.from({ length: original.length + 1 }, (_, n) => n).filter(n => parse(original.slice(0, n)));
    for (let i = 0; i < 140; i++) for (const value of [0, 8, 0x7f, 0xff]) parse(original.with(i, value));
    return lengths;
  }, [...photo.subarray(0, 4 + photo.readUInt16BE(4))]);
  assert.deepEqual(found, [4 + photo.readUInt16BE(4)], "only the complete segment has a preview");
}

export async function checkThumbnails({ child, folder, granary }) {
  const guest = await browser.newPage({ viewport: { width: 1280, height: 900 } }),
    files = folder + "/files",
    photo = await writeAlbum(guest, files + "/Album"),
    member = await openPlace(granary, files),
    downloads = recordDownloads(member);
  await followLink(member, "Album");
  await checkAlbum(member, downloads);

  const guestDownloads = recordDownloads(guest),
    link = JSON.parse(granary("share", "create", "anna/Album", "--owner=user/anna", "--expires=1d", "--json"));
  guest.setDefaultTimeout(120_000);
  await guest.goto(link.url);
  await checkAlbum(guest, guestDownloads);
  await press(guest, "last.jpg");
  await guest.goBack();
  await guest.getByRole("dialog").waitFor({ state: "detached" });
  await expectText(guest, "last.jpg");
  await guest.close();

  await checkCache(member, downloads, name => {
    writeFileSync(`${files}/Album/${name}`, Buffer.concat([photo, Buffer.from("edited")]));
    granary("import", files, "anna");
  });
  await checkParser(member, photo);
  await member.close();
  child.kill();
}
