// Tests of the file browser against a real node: folder uploads, the viewer, and moves with interruptions.

import assert from "node:assert/strict";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { drawn, firstBucket, folderAction, open, press } from "./browser.js";
import { checkScreen, expectText, followLink } from "./screens.js";

const dialog = page => page.getByRole("dialog").last();
const row = (page, name) => page.getByRole("row").filter({ has: page.getByText(name, { exact: true }) });
const isMove = url => url.search.includes("=MOVE");

// connect returns a client for the bucket that bypasses the browser.
async function connect(page, granary) {
  const key = JSON.parse(granary("key", "info", "holidays", "--json")).id,
    headers = { Authorization: "Bearer " + (await page.evaluate("JSON.parse(localStorage.session).secret")) };
  const send = async (op, object, body) => {
    const query = new URLSearchParams({ op, object, key, recursive: true, limit: 1000 }),
      signed = await (await fetch(new URL("/v1/buckets/holidays/presign?" + query, page.url()), { headers })).json();
    return (await fetch(signed.url, { method: signed.method, body })).text();
  };
  // contents returns the ETags in a folder by relative name.
  const contents = async prefix =>
    [...(await send("list", prefix)).matchAll(/<Key>(.*?)<.*?<ETag>(.*?)</g)].map(([, key, etag]) => [
      decodeURIComponent(key).slice(prefix.length),
      etag,
    ]);
  return { send, contents };
}

async function uploadFolder(page, folder) {
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), folderAction(page, "Upload folder")]);
  await chooser.setFiles(folder);
}

// silence returns a WAV file that is too long for the browser to buffer at once.
function silence(seconds) {
  const rate = 48_000,
    wav = Buffer.alloc(44 + seconds * rate, 128);
  wav.write("RIFF....WAVEfmt ....................data");
  const fields = { 4: wav.length - 8, 16: 16, 20: 0x10001, 24: rate, 28: rate, 32: 0x80001, 40: wav.length - 44 };
  for (const [offset, value] of Object.entries(fields)) wav.writeUInt32LE(value, Number(offset));
  return wav;
}

async function checkViewer(page) {
  const expectImage = name => page.getByAltText(name).evaluate(image => image.decode());
  await press(page, "10.png");
  await expectImage("10.png");
  await press(page, "Next");
  await expectImage("11.png");
  await page.keyboard.press("ArrowRight");
  await expectImage("12.png");
  await page.locator(".viewer-stage").evaluate(target => {
    const at = clientX => [new Touch({ identifier: 1, target, clientX })];
    target.dispatchEvent(new TouchEvent("touchstart", { touches: at(100) }));
    target.dispatchEvent(new TouchEvent("touchend", { changedTouches: at(300) }));
  });
  await expectImage("11.png");
  await checkScreen(page, "viewer");

  // The last file is an SVG image under another name.
  await page.keyboard.press("End");
  await expectText(page, "28 of 28");
  await expectText(page, "cannot be shown here");
  await page.keyboard.press("ArrowLeft");
  await page.waitForFunction(() => document.querySelector("audio")?.duration === 1000);

  // An hour passes, after which the first URL no longer works.
  const expired = await page.locator("audio").getAttribute("src");
  await page.route(url => url.href === expired, route => route.fulfill({ status: 403 }));
  await page.route("**/presign?op=download*", route =>
    route.continue({ url: route.request().url().replace(/seconds=\d+/, "seconds=999") }),
  );
  await page.locator("audio").evaluate(player => {
    const now = Date.now;
    Date.now = () => now() + 3600_000;
    player.currentTime = 900;
    player.play().catch(() => {});
  });
  await page.waitForFunction(expired => {
    const player = document.querySelector("audio");
    return player.src !== expired && player.currentTime > 900.1;
  }, expired);
  await page.keyboard.press("Escape");
  await dialog(page).waitFor({ state: "detached" });
  assert.equal(await page.locator(":focus").innerText(), "10.png");
}

// rename uses only the keyboard.
async function rename(page, from, to) {
  await drawn(page);
  await page.getByRole("button", { name: "Actions for " + from }).press("Enter");
  while ((await page.locator(":focus").innerText()) !== "Rename") await page.keyboard.press("ArrowDown");
  await page.keyboard.press("Enter");
  await expectText(dialog(page), "Old versions and locked files stay behind");
  await page.keyboard.type(to);
  await page.keyboard.press("Enter");
}

async function checkInterruptions(page, s3) {
  const original = await s3.contents("trip/");
  let requests = 0;

  // One request and one response are lost.
  await page.route(isMove, async route => {
    const n = ++requests;
    if (n === 9) await route.fetch();
    await (n === 3 || n === 9 ? route.abort() : route.continue());
  });
  await rename(page, "trip/", "summer");
  await expectText(page, "Moved 29 files.");
  assert.deepEqual([await s3.contents("trip/"), await s3.contents("summer/")], [[], original]);
  await page.unroute(isMove);

  // The page is closed in the middle, and the server has stored a copy without deleting its source.
  requests = 0;
  await page.route(isMove, route => ++requests <= 9 && route.continue());
  await rename(page, "summer/", "2026");
  await expectText(page, "8 of 29 moved");
  await checkScreen(page, "moving");
  page.once("dialog", prompt => prompt.accept());
  await page.reload();
  await page.unroute(isMove);
  for (const folder of ["summer/", "2026/"]) await s3.send("put", folder + "z.txt", "twice");
  await rename(page, "summer/", "2026");
  await press(page, "Merge");
  await expectText(page.locator("#status"), "Moved");
  assert.deepEqual([await s3.contents("summer/"), (await s3.contents("2026/")).slice(0, -1)], [[], original]);

  // An error can follow the status 200.
  const body = "<Error><Code>AccessDenied</Code><Message>Too late.</Message></Error>";
  await page.route(isMove, route => route.fulfill({ contentType: "application/xml", body }), { times: 1 });
  await rename(page, "a.txt", "b");
  await expectText(dialog(page), "a.txt: Too late.");
  await press(page, "Try again");
  await row(page, "b.txt").waitFor();
}

async function checkConflicts(page, s3) {
  await page.getByLabel("Select 2026/").check();
  await press(page, "Move selected");
  await page.getByLabel("To folder").fill("2026/inner");
  await press(page, "Move here");
  await expectText(dialog(page), "cannot be moved into itself");
  await press(page, "Cancel");
  await page.getByLabel("Select 2026/").uncheck();

  await s3.send("put", "2026/b.txt", "Other");
  await page.getByLabel("Select b.txt").check();
  await checkScreen(page, "selection");
  await press(page, "Move selected");
  await press(dialog(page), "2026");
  await expectText(dialog(page), "Up one folder");
  await checkScreen(page, "move");
  await press(page, "Move here");
  await expectText(dialog(page), "there: 5 B");
  await checkScreen(page, "move-conflict");

  // The user's consent covers only the file that the dialog has shown.
  await s3.send("put", "2026/b.txt", "Changed");
  await press(page, "Replace 1 file");
  await expectText(page, "there: 7 B");
  assert.deepEqual([await s3.send("get", "b.txt"), await s3.send("get", "2026/b.txt")], ["Hello", "Changed"]);
  await press(page, "Replace 1 file");
  await row(page, "b.txt").waitFor({ state: "detached" });
  assert.equal(await s3.send("get", "2026/b.txt"), "Hello");
}

// checkUploadRaces writes a file between the page's check and its upload.
async function checkUploadRaces(page, s3) {
  const file = (name, text) => ({ name, mimeType: "text/plain", buffer: Buffer.from(text) }),
    large = "x".repeat(8e6);
  for (const rival of ["created", "changed"]) {
    const interfere = route => s3.send("put", "race.txt", rival).then(() => route.continue());
    await page.route("**/presign?op=upload*", interfere, { times: 1 });
    if (rival === "created") await page.locator("[type=file]").setInputFiles(file("race.txt", large));
    else await press(page, "Overwrite 1 file");
    await expectText(page, "Uploaded 0 of 1 file");
    assert.equal(await s3.send("get", "race.txt"), rival);
  }
  await s3.send("delete", "race.txt");
  await press(page, "Overwrite 1 file");
  await expectText(page, "Uploaded 1 of 1 file");
  assert.ok((await s3.send("get", "race.txt")) === large);

  // Files from different folders of a device can have the same name.
  await page.locator("[type=file]").setInputFiles([file("twin.txt", "first"), file("twin.txt", "second")]);
  await expectText(page, "Uploaded 1 of 2 files");
  const winner = await s3.send("get", "twin.txt");
  await press(page, "Overwrite 1 file");
  await expectText(page, "Uploaded 2 of 2 files");
  assert.deepEqual([winner, await s3.send("get", "twin.txt")].sort(), ["first", "second"]);
}

export async function checkFiles({ child, folder, granary, link }) {
  const page = await open(link),
    trip = folder + "/trip";
  await firstBucket(page);
  const s3 = await connect(page, granary),
    photo = await page.screenshot({ caret: "initial" });
  mkdirSync(trip + "/notes", { recursive: true });
  for (let i = 10; i < 36; i++) writeFileSync(`${trip}/${i}.png`, photo);
  writeFileSync(trip + "/notes/a+b %41 #é?.txt", "awkward");
  writeFileSync(trip + "/vector.png", '<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9"/>');
  await uploadFolder(page, trip);
  await expectText(page, "Uploaded 28 of 28 files");
  await row(page, "trip/").waitFor();
  writeFileSync(trip + "/song.wav", silence(1000));
  await uploadFolder(page, trip);
  await press(page, "Skip these");
  await expectText(page, "Uploaded 1 of 1 file");
  await s3.send("put", "trip/");

  await followLink(page, "trip/");
  await checkViewer(page);
  await page.getByLabel("Select 11.png").check();
  const [download] = await Promise.all([page.waitForEvent("download"), press(page, "Download selected")]),
    archive = readFileSync(await download.path());
  assert.ok(archive.includes("11.png") && !archive.includes("10.png"));
  await followLink(page, "All objects");
  await checkInterruptions(page, s3);
  await checkConflicts(page, s3);
  await checkUploadRaces(page, s3);
  await page.close();
  child.kill();
}
