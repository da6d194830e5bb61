// Tests the upload queue of members and guests, and the dates of files, against a real node that fails in various ways.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdirSync, readFileSync, readdirSync, rmSync, statSync, utimesSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { browser, drawn, open, press } from "./browser.js";
import { loadModule, password } from "./member.js";
import { checkScreen, expectText, visitPage } from "./screens.js";

const partSize = 8 * 2 ** 20;

const panel = page => page.getByRole("complementary", { name: "Uploads" });
const choose = (page, paths) => page.locator("[type=file]").first().setInputFiles(paths);
const range = n => Array.from({ length: n }, (_, i) => i);
const isPut = (request, name) => request.method === "PUT" && request.url.includes(name);
const asksBeforeLeaving = page => page.evaluate(() => !dispatchEvent(new Event("beforeunload", { cancelable: true })));

// Files creates local files, and compares them with those in Anna's place as rclone sees them.
class Files {
  #count = 0;

  constructor({ folder, granary, s3URL }) {
    const key = JSON.parse(granary("key", "create", "laptop", "--user=anna", "--json", "--show-secret"));
    this.folder = folder;
    this.env = {
      PATH: process.env.PATH,
      RCLONE_CONFIG: "/dev/null",
      RCLONE_S3_PROVIDER: "Other",
      RCLONE_S3_ENDPOINT: s3URL,
      RCLONE_S3_ACCESS_KEY_ID: key.id,
      RCLONE_S3_SECRET_ACCESS_KEY: key.secret,
      RCLONE_S3_NO_CHECK_BUCKET: "true",
    };
  }

  rclone(...args) {
    return execFileSync("rclone", args, { env: this.env, encoding: "utf8" });
  }

  // create writes a file with a date of its own in June 2019, and returns its path.
  create(name, size = 1000) {
    const path = `${this.folder}/local/${name}`,
      date = 1560600000 + 1.25 * this.#count++;
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, randomBytes(size));
    utimesSync(path, date, date);
    return path;
  }

  // expectStored checks that the place has exactly these files among those that match a pattern.
  expectStored(pattern, paths) {
    const copy = this.folder + "/copy";
    rmSync(copy, { recursive: true, force: true });
    mkdirSync(copy);
    this.rclone("copy", "--include=/" + pattern, ":s3:anna", copy);
    const names = paths.map(path => path.split("/").at(-1));
    assert.deepEqual(readdirSync(copy).sort(), names.toSorted());
    for (const [i, name] of names.entries()) {
      assert.ok(readFileSync(`${copy}/${name}`).equals(readFileSync(paths[i])), name + " has another content");
      assert.equal(statSync(`${copy}/${name}`).mtimeMs, statSync(paths[i]).mtimeMs, name + " has another date");
    }
  }

  openUploads() {
    return Object.values(JSON.parse(this.rclone("backend", "list-multipart-uploads", ":s3:anna"))).flat().length;
  }
}

// interceptResponses asks decide about each response, after the node has carried out the request. The answer "lose"
// turns it into a network error, and "hold" never delivers it. It returns the function that ends the interception.
async function interceptResponses(page, decide) {
  const devtools = await page.context().newCDPSession(page);
  devtools.on("Fetch.requestPaused", async ({ requestId, request }) => {
    const decision = await decide(request);
    if (decision === "hold") return;
    const sent =
      decision === "lose"
        ? devtools.send("Fetch.failRequest", { requestId, errorReason: "ConnectionReset" })
        : devtools.send("Fetch.continueRequest", { requestId });
    await sent.catch(() => {}); // the page may have canceled the request
  });
  await devtools.send("Fetch.enable", { patterns: [{ urlPattern: "*/anna/*", requestStage: "Response" }] });
  return () => devtools.detach();
}

// checkOutage kills the node after the second part of a video, while photos are being uploaded too.
async function checkOutage(page, files, node) {
  const paths = [files.create("trip video.mp4", 2 * partSize + 1)],
    parts = [],
    killed = Promise.withResolvers(),
    navigated = Promise.withResolvers();
  paths.push(...range(200).map(i => files.create(`trip ${i}.bin`, 20_000)));
  const stop = await interceptResponses(page, async request => {
    const [, part] = /partNumber=(\d+)/.exec(request.url) ?? [];
    if (isPut(request, "video") && parts.push(part) === 2) killed.resolve(await navigated.promise.then(node.kill));
  });
  await choose(page, paths);
  await expectText(panel(page), "of 201");
  navigated.resolve(await visitPage(page, "Links"));
  await killed.promise;
  await expectText(panel(page), "No connection. The upload continues by itself.");
  assert.ok(await asksBeforeLeaving(page));
  await panel(page).locator("summary").click();
  await checkScreen(page, "upload-outage");

  await node.restart();
  await expectText(panel(page), "Uploaded 201 of 201 files");
  await stop();
  assert.equal(parts.filter(part => part === "1").length, 1, "a finished part was sent again");
  assert.ok(!(await asksBeforeLeaving(page)));
  files.expectStored("trip*", paths);
  await page.goBack();
  await drawn(page);
}

async function checkLostResponses(page, files) {
  const paths = [files.create("lost small.bin"), files.create("lost large.bin", partSize + 1)],
    rival = files.create("elsewhere/lost race.bin"),
    overtaken = files.create("lost race.bin"),
    writes = [];
  utimesSync(rival, statSync(overtaken).atime, statSync(overtaken).mtime); // only the content differs
  const stop = await interceptResponses(page, request => {
    const completes = request.method === "POST" && request.url.includes("uploadId"),
      name = /lost%20(\w+)/.exec(request.url)?.[1];
    if (!completes && !isPut(request, "small") && !isPut(request, "race")) return;
    if (name === "race") files.rclone("copy", "--ignore-times", rival, ":s3:anna");
    writes.push(name);
    if (writes.indexOf(name) === writes.length - 1) return "lose";
  });
  await choose(page, [...paths, overtaken]);
  await expectText(panel(page), "Uploaded 2 of 3 files");
  await expectText(panel(page), "already there");
  await stop();
  assert.deepEqual(writes.sort(), ["large", "large", "race", "small"]);
  files.expectStored("lost*", [...paths, rival]);
  await press(panel(page), "Overwrite 1 file");
  await expectText(panel(page), "Uploaded 3 of 3 files");
  files.expectStored("lost*", [...paths, overtaken]);
}

async function checkExpiry(page, files, granary) {
  const paths = [files.create("late 1.bin"), files.create("late 2.bin")],
    expired = { status: 403, contentType: "application/xml", headers: { "Access-Control-Allow-Origin": "*" } },
    body = "<Error><Code>AccessDenied</Code><Message>Request has expired.</Message></Error>";
  await page.route(/anna\/late/, route => route.fulfill({ ...expired, body }), { times: 1 });
  await choose(page, paths[0]);
  await expectText(panel(page), "Uploaded 1 of 1 file");

  const signOut = route => (granary("user", "sign-out", "anna"), route.continue());
  await page.route("**/presign?op=upload*", signOut, { times: 1 });
  await choose(page, paths[1]);
  await expectText(panel(page), "Sign in again to continue");
  await page.getByLabel("User name").fill("anna");
  await page.getByLabel("Password", { exact: true }).fill(password);
  await page.keyboard.press("Enter");
  await expectText(panel(page), "Uploaded 1 of 1 file");
  await drawn(page);
  files.expectStored("late*", paths);
}

// checkCancellation also checks that the size of the panel does not depend on the number of files.
async function checkCancellation(page, files) {
  const held = Promise.withResolvers(),
    stop = await interceptResponses(page, request => {
      if (isPut(request, "partNumber")) held.resolve();
      if (isPut(request, "many")) return "hold";
    });
  await choose(page, [files.create("many.mp4", partSize + 1), ...range(4999).map(i => files.create(`many ${i}`, 1))]);
  await held.promise;
  await expectText(panel(page), "Uploading file 1 of 5,000");
  assert.equal(files.openUploads(), 1);

  const aborted = page.waitForResponse(response => response.request().method() === "DELETE");
  await press(panel(page), "Cancel all");
  await expectText(panel(page), "5,000 files not uploaded: Canceled.");
  await aborted;
  await stop();
  assert.equal(files.openUploads(), 0);
  assert.ok((await panel(page).locator("*").count()) < 30);
  await expectText(panel(page), "many 4998");
  await press(panel(page), "Dismiss");
  await panel(page).waitFor({ state: "hidden" });
}

async function checkFailures(page, files, granary) {
  const paths = [files.create("fail large.bin", partSize), files.create("fail gone.bin")],
    removeFile = route => (rmSync(paths[1]), route.continue());
  granary("bucket", "quota", "anna", "--size=1M");
  await page.route("**/presign?op=upload*gone*", removeFile, { times: 1 });
  await choose(page, paths);
  await expectText(panel(page), "Uploaded 0 of 2 files");
  await visitPage(page, "Links");
  await expectText(panel(page), "does not have enough free space");
  await expectText(panel(page), "changed or removed");
  assert.ok(await asksBeforeLeaving(page));
  await page.goBack();
  await drawn(page);
  await checkScreen(page, "upload-failures");

  granary("bucket", "quota", "anna", "--size=1G");
  await press(panel(page), "Try again");
  await expectText(panel(page), "Uploaded 1 of 2 files");
  files.expectStored("fail*", [paths[0]]);
  await press(panel(page), "Dismiss");
}

// checkMissingDate asks for the date of a file that was deleted after it had been listed.
async function checkMissingDate(page) {
  const modules = [await loadModule(page, "dates.js"), await loadModule(page, "s3.js")],
    time = "2026-01-31T12:00:00Z";
  const ask = ([{ fileDate }, { PersonalClient }, time]) =>
    fileDate(new PersonalClient({ name: "anna" }), { key: "deleted.bin", time });
  assert.equal(await page.evaluate(ask, [...modules, time]), Date.parse(time));
}

// checkRowDates runs in a folder of more than 200 files.
async function checkRowDates(page) {
  let requests = 0;
  page.on("request", request => (requests += request.method() === "HEAD"));
  await page.reload();
  await page.getByRole("row", { name: /fail large.bin.*2019/ }).waitFor();
  await checkScreen(page, "file-dates");
  assert.ok(requests > 0 && requests < 50, `${requests} dates were requested`);
}

// checkLongOutage advances the page's clock through a connection that dies silently, and then through many minutes
// in which the node refuses all requests.
async function checkLongOutage(page, files) {
  const path = files.create("slow.bin"),
    held = Promise.withResolvers(),
    stop = await interceptResponses(page, request => isPut(request, "slow") && (held.resolve(), "hold"));
  await page.clock.install();
  await choose(page, path);
  await held.promise;

  let refusals = 0;
  const isLookup = url => url.pathname.endsWith("/presign") && url.search.includes("slow");
  await page.route(isLookup, route => (refusals++, route.fulfill({ status: 503 })));
  for (let ticks = 0; refusals < 20; ticks++) {
    assert.ok(ticks < 5000, `the queue has given up after ${refusals} refusals`);
    await page.clock.fastForward(30_000);
  }
  await page.unroute(isLookup);
  await expectText(panel(page), "Uploaded 1 of 1 file");
  await stop();
  files.expectStored("slow*", [path]);
}

// checkSignOut checks that the next person at the browser inherits no upload.
async function checkSignOut(page, files) {
  await page.route(/anna\/private/, route => route.abort());
  await choose(page, files.create("private.bin"));
  await expectText(panel(page), "No connection");
  page.once("dialog", question => question.accept());
  await press(page, "Sign out");
  await panel(page).waitFor({ state: "hidden" });
}

async function checkGuest(files, node) {
  const options = ["--owner=user/anna", "--upload", "--max-file-size=1M", "--expires=1d", "--json"],
    link = JSON.parse(node.granary("share", "create", "anna", ...options)),
    paths = range(5).map(i => files.create(`guest ${i}.bin`)),
    page = await browser.newPage();
  page.setDefaultTimeout(120_000);
  page.on("pageerror", assert.fail);
  await page.goto(link.url);
  await expectText(page, "Choose files");
  await node.kill();
  await choose(page, [...paths, files.create("guest film.mp4", 2e6)]);
  await expectText(panel(page), "No connection");
  assert.ok(await asksBeforeLeaving(page));
  await node.restart();
  await expectText(panel(page), "Uploaded 5 of 6 files");
  await expectText(panel(page), "Larger than");
  await checkScreen(page, "guest-upload");
  files.expectStored("guest*", paths);
  await press(panel(page), "Dismiss");

  // A guest cannot tell that the first attempt has succeeded.
  let posts = 0;
  await interceptResponses(page, () => ++posts === 1 && "lose");
  await choose(page, files.create("twice.bin"));
  await expectText(panel(page), "Uploaded 1 of 1 file");
  assert.match(files.rclone("lsf", "--include=twice*", ":s3:anna"), /^twice \(\w+\)\.bin\ntwice\.bin\n$/);
  await page.close();
}

export async function checkUploads(node) {
  const { granary } = node;
  granary("user", "create", "anna");
  granary("place", "create", "user/anna");
  const files = new Files(node),
    page = await open(granary("user", "invite", "anna").match(/http\S+/)[0]);
  await page.getByLabel("New password").fill(password);
  await press(page, "Set password");

  await checkLostResponses(page, files);
  await checkMissingDate(page);
  await checkExpiry(page, files, granary);
  await checkFailures(page, files, granary);
  await checkOutage(page, files, node);
  await checkRowDates(page);
  await checkCancellation(page, files);
  await checkLongOutage(page, files);
  await checkSignOut(page, files);
  await page.close();
  await checkGuest(files, node);
  await node.kill();
}
