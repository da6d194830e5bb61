// Tests the guest's page of a share link with a password, links to single files, and the end of links.

import assert from "node:assert/strict";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { browser, open, press, rowAction } from "./browser.js";
import { checkScreen, expectText, followLink } from "./screens.js";

const password = "open sesame",
  drawing = '<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9"><rect width="9" height="9"/></svg>';

// silentWave returns a WAV file with 8,000 samples of one byte per second.
function silentWave(seconds) {
  const wave = Buffer.alloc(44 + 8000 * seconds, 128);
  wave.write("RIFF....WAVEfmt ....................data");
  const fields = { 4: wave.length - 8, 16: 16, 20: 0x10001, 24: 8000, 28: 8000, 32: 0x80001, 40: wave.length - 44 };
  for (const [offset, value] of Object.entries(fields)) wave.writeUInt32LE(value, Number(offset));
  return wave;
}

async function writeAlbum(page, folder) {
  const photos = await page.evaluate(() =>
    Array.from({ length: 7 }, (_, i) => {
      const context = document.createElement("canvas").getContext("2d");
      context.canvas.height = 300; // large enough for a thumbnail of the full size
      context.fillStyle = `hsl(${50 * i} 50% 65%)`;
      context.fillRect(0, 0, 300, 300);
      context.fillStyle = "white";
      context.arc(150, 120, 60, 0, 7);
      context.fill();
      return context.canvas.toDataURL("image/jpeg").split(",")[1];
    }),
  );
  mkdirSync(folder + "/party", { recursive: true });
  for (let i = 0; i < 300; i++) writeFileSync(`${folder}/party/${100 + i}.jpg`, photos[i % 7], "base64");
  for (let i = 0; i < 7; i++) writeFileSync(`${folder}/photo ${i}.jpg`, photos[i], "base64");
  for (const name of ["drawing.svg", "drawing.png"]) writeFileSync(`${folder}/${name}`, drawing);
  writeFileSync(folder + "/speech.wav", silentWave(3000));
}

const thumbnailOf = (page, name) => page.getByRole("button", { name }).locator("canvas");

async function enterPassword(page, text) {
  await page.getByLabel("Password").fill(text);
  await page.keyboard.press("Enter");
}

async function downloadWith(page, name) {
  const [download] = await Promise.all([page.waitForEvent("download"), press(page, name)]);
  return [download.suggestedFilename(), readFileSync(await download.path(), "latin1")];
}

async function checkViewing(page) {
  await press(page, "photo 0.jpg");
  await page.keyboard.press("ArrowRight");
  await page.waitForFunction(() => document.querySelector("dialog img[src*='1.jpg']")?.naturalWidth);
  await checkScreen(page, "guest-viewer");
  await press(page, "Close");

  // A long pause outlasts the signature of the recording's URL.
  await press(page, "speech.wav");
  await page.waitForFunction(() => document.querySelector("audio")?.duration > 0);
  const expired = await page.locator("audio").evaluate(audio => audio.src);
  await page.route(url => url.href === expired, route => route.fulfill({ status: 403 }));
  await page.waitForFunction(signedAt => Date.now() > signedAt + 1000, Date.now()); // signatures count seconds
  await page.clock.setFixedTime(Date.now() + 3600_000);
  await page.locator("audio").evaluate(audio => (audio.currentTime = 2900));
  await page.waitForFunction(expired => {
    const audio = document.querySelector("audio");
    return audio?.src !== expired && audio?.currentTime >= 2900 && audio.readyState > 2;
  }, expired);
  await page.unrouteAll();
  await press(page, "Close");
}

async function checkLargeFolder(page) {
  await press(page, "party");
  await thumbnailOf(page, "100.jpg").waitFor();
  for (let i = 11; i < 300; i += 12) {
    assert.ok((await page.locator("canvas").count()) < i + 60, "thumbnails are loaded only near the viewport");
    const tile = page.locator("#tiles li").nth(i);
    await tile.scrollIntoViewIfNeeded();
    await tile.locator("canvas").waitFor();
  }
  const kept = await page.locator("canvas").count();
  assert.ok(kept > 200 && kept <= 256, `${kept} thumbnails are in memory`);
  await page.goBack();
  await thumbnailOf(page, "photo 6.jpg").waitFor();
}

export async function checkShare({ child, folder, granary }) {
  const page = await browser.newPage();
  page.setDefaultTimeout(120_000);
  page.on("pageerror", assert.fail);
  page.on("console", message => assert.doesNotMatch(message.text(), /Content Security Policy/));
  await writeAlbum(page, folder + "/files/Wedding");
  writeFileSync(folder + "/password", password);
  granary("key", "create", "owner");
  granary("bucket", "create", "photos", "--owner=owner");
  granary("import", folder + "/files", "photos");
  const options = ["--expires=1d", `--password-file=${folder}/password`, "--json"],
    link = JSON.parse(granary("share", "create", "photos/Wedding", ...options));

  let passwordsSent = 0;
  page.on("request", request => (passwordsSent += Boolean(request.postData()?.includes(password))));
  await page.goto(link.url);
  await enterPassword(page, "a wrong guess");
  await expectText(page, "The password is wrong");
  await checkScreen(page, "guest-password");
  await page.route(/photo%206/, route => route.fulfill({ status: 503 }), { times: 1 }); // as at a rate limit
  await enterPassword(page, password);
  await thumbnailOf(page, "photo 6.jpg").waitFor();
  await checkScreen(page, "guest-folder");
  assert.equal(await thumbnailOf(page, "drawing").count(), 0);
  assert.deepEqual(await downloadWith(page, "drawing.svg"), ["drawing.svg", drawing]);

  await checkViewing(page);
  await checkLargeFolder(page);
  const [name, archive] = await downloadWith(page, "Download all");
  assert.ok(name === "Wedding.zip" && archive.includes("party/399.jpg") && archive.includes(drawing));
  assert.equal(passwordsSent, 1);
  assert.equal(await page.evaluate(() => localStorage.length + sessionStorage.length + document.cookie.length), 0);

  granary("share", "delete", link.id);
  await press(page, "Download all");
  await expectText(page, "was revoked");
  await page.close();
  child.kill();
}

const row = (page, name) => page.getByRole("row").filter({ has: page.getByText(name, { exact: true }) });

async function shareEntry(page, name) {
  await rowAction(page, name, "Share");
  await press(page, "Create link");
  const url = await page.locator("dialog pre").innerText();
  await press(page, "Close");
  await row(page, name).getByText("Shared by link").waitFor();
  return url;
}

async function checkFileLinks(anna, granary) {
  const guest = await browser.newPage();
  guest.on("pageerror", assert.fail);
  await guest.goto(await shareEntry(anna, "list.txt"));
  await guest.getByRole("heading", { name: "list.txt" }).waitFor();
  assert.deepEqual(await downloadWith(guest, "Download"), ["list.txt", "list.txt"]);
  assert.equal(await guest.getByRole("listitem").count(), 1);
  await checkScreen(guest, "guest-file");

  await rowAction(anna, "list.txt", "Delete");
  await expectText(anna, "This ends 1 share link");
  await press(anna, "Delete");
  await row(anna, "list.txt").waitFor({ state: "detached" });
  await press(guest, "Download");
  await expectText(guest, "was revoked");

  const options = ["--file", "--owner=user/ben", "--expires=1d", "--json"];
  await guest.goto(JSON.parse(granary("share", "create", "family/Trip/sea.png", ...options)).url);
  await thumbnailOf(guest, "sea.png").waitFor();
  await checkScreen(guest, "guest-photo");
  await press(guest, "sea.png");
  await guest.waitForFunction(() => document.querySelector("dialog img")?.naturalWidth);
  return guest;
}

export async function checkLinkEndings({ child, folder, granary }) {
  granary("group", "create", "family");
  granary("place", "create", "group/family");
  for (const user of ["anna", "ben"]) granary("user", "create", user, "--group=family");
  const anna = await open(granary("user", "invite", "anna").match(/http\S+/)[0]);
  for (const name of ["Trip/day/a.txt", "Trip 2/b.txt", "list.txt", "list.txt.old"]) {
    mkdirSync(dirname(`${folder}/files/${name}`), { recursive: true });
    writeFileSync(`${folder}/files/${name}`, name);
  }
  writeFileSync(folder + "/files/Trip/sea.png", await anna.screenshot({ caret: "initial" }));
  granary("key", "create", "importer", "--user=anna");
  granary("import", folder + "/files", "family");
  await anna.getByLabel("New password").fill("a long password");
  await press(anna, "Set password");

  const guest = await checkFileLinks(anna, granary);
  for (const name of ["Trip", "Trip 2"]) await shareEntry(anna, name);
  granary("share", "create", "family/Trip/day", "--owner=user/anna", "--expires=1d");
  await checkScreen(anna, "shared-marks");
  await followLink(anna, "Trip");
  await expectText(anna.getByRole("navigation", { name: "Path" }), "Shared by link");
  await checkScreen(anna, "shared-folder");
  await anna.goBack();

  await rowAction(anna, "Trip", "Rename");
  await expectText(anna, "This ends 2 share links");
  await expectText(anna, "Trip/sea.png (by ben)");
  await checkScreen(anna, "rename-shared");
  await anna.getByLabel("New name").fill("Summer");
  await press(anna, "Rename");
  await expectText(anna, "Moved 2 files");
  const remaining = JSON.parse(granary("share", "list", "--json")).map(l => l.prefix);
  assert.deepEqual(remaining.sort(), ["Trip 2/", "Trip/sea.png"]);
  await guest.reload();
  await expectText(guest, "has been moved or deleted");
  for (const page of [anna, guest]) await page.close();
  child.kill();
}
