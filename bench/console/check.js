// Uses the console in Chromium, on a real node and on simulated clusters: node check.js [CHECK...]
// Each screen must pass axe, and fit three widths. Its pictures go to bin/screenshots.
// UPDATE=1 rewrites the words of the first pages in testdata.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { bin, browser, drawn, firstBucket, open, press, require, scene, start } from "./browser.js";

let screens = 0;

async function inspect(page, name) {
  if (!(await page.evaluate("Boolean(window.axe)"))) await page.evaluate(require("axe-core").source);
  const fullPage = !(await page.locator("dialog").count());
  for (const [width, colorScheme] of [
    [360, "light"],
    [768, "light"],
    [1280, "dark"],
    [1280, "light"],
  ]) {
    const view = `${name}-${width}-${colorScheme}`;
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    await page.screenshot({ path: `${bin}screenshots/${view}.png`, fullPage, caret: "initial" });
    const faults = await page.evaluate(async () => [
      ...(await axe.run({ preload: false, rules: { "target-size": { enabled: true } } })).violations.map(
        v => `${v.id}: ${v.nodes[0].html}: ${v.nodes[0].failureSummary}`,
      ),
      ...(document.documentElement.scrollWidth > innerWidth ? ["the page is wider than the window"] : []),
    ]);
    for (const fault of faults) console.log(`FAILED ${view}: ${fault}`);
    if (faults.length) process.exitCode = 1;
  }
  screens++;
}

const sees = (page, text) => page.getByText(text).first().waitFor();
const follow = (page, name) => page.getByRole("link", { name, exact: true }).click();

async function visit(page, name) {
  await follow(page, name);
  await page.getByRole("heading", { name, level: 1 }).waitFor();
  await drawn(page);
}

// firstPage compares the words of the first page with a golden file. Numbers depend on the simulation's
// schedule.
async function firstPage(page, name) {
  const file = new URL(`testdata/${name}.txt`, import.meta.url);
  const words =
    (await page.locator("#page").innerText())
      .replace(/\n+/g, "\n")
      .replace(/(?<![-\w.])\d[\d.]*(?= (of|%|.B))/g, "N")
      .replace(/\S+(?= will be full)/, "X") + "\n";
  if (process.env.UPDATE) writeFileSync(file, words);
  assert.equal(words, readFileSync(file, "utf8"));
  await inspect(page, name);
}

async function planner(page) {
  await page.getByRole("button", { name: "lyon-2" }).click();
  await sees(page, "All requests go on without lyon-2");
  await press(page, "Close");
  await visit(page, "Usage");
  await inspect(page, "usage");
  await visit(page, "Layout");
  await inspect(page, "layout");
  await press(page, "What if…");
  await page.getByLabel("in the site").fill("nantes");
  await page.getByLabel("capacity").fill("150M");
  await press(page, "Show");
  await sees(page, "new · 150.0 MB");
  await inspect(page, "what-if");
  await press(page, "Change a node");
  await page.getByLabel("Take it out").check();
  await press(page, "Stage");
  await sees(page, "lille-1 · leaves");
  await press(page, "Apply…");
  for (const box of await page.getByRole("checkbox").all()) await box.check();
  await inspect(page, "apply");
  await press(page, "Apply");
  await sees(page, "The layout is changing");
}

async function jobs(page) {
  await visit(page, "Jobs");
  await press(page, "Pause");
  await press(page.getByRole("dialog"), "Pause");
  await page.getByRole("button", { name: "Resume" }).waitFor();
  await inspect(page, "jobs");
}

// drop drags a folder of this machine onto the objects.
async function drop(page, folder) {
  const devtools = await page.context().newCDPSession(page),
    { x, y } = await page.locator("th").first().boundingBox();
  for (const type of ["dragEnter", "dragOver", "drop"]) {
    await devtools.send("Input.dispatchDragEvent", {
      type,
      x: x + 5,
      y: y + 5,
      data: { items: [], files: [folder], dragOperationsMask: 1 },
    });
  }
}

async function objects(page, folder) {
  const odd = "<b>a+b %41 #é?'.html",
    markup = "<h1>not a heading</h1>";
  mkdirSync(folder);
  writeFileSync(`${folder}/${odd}`, markup);
  await page.screenshot({ path: folder + "/beach.png", caret: "initial" });
  for (let i = 10; i < 36; i++) writeFileSync(`${folder}/day-${i}.txt`, "");
  await drop(page, folder);
  await sees(page, "Uploaded 28 of 28 files");
  await sees(page, "trip/");
  await inspect(page, "bucket");
  await drop(page, folder);
  await sees(page, "Replace 28 objects?");
  await press(page, "Cancel");
  await follow(page, "trip/");
  await press(page, "beach.png");
  await page.getByAltText("Preview").evaluate(image => image.decode());
  await inspect(page, "preview");
  await press(page, "Close");
  await press(page, odd);
  await sees(page, markup);
  const [download] = await Promise.all([page.waitForEvent("download"), press(page, "Download")]);
  assert.equal(readFileSync(await download.path(), "utf8"), markup);
  await press(page, "Close");
  const row = page.getByRole("row").filter({ hasText: odd });
  await press(row, "Link");
  await press(page, "Make link");
  const url = await page.locator("dialog pre").innerText();
  assert.equal(await (await fetch(url)).text(), markup);
  assert.equal((await fetch(url, { method: "DELETE" })).status, 403);
  await press(page, "Close");
  await press(row, "Delete");
  await inspect(page, "delete");
  await press(page.getByRole("dialog"), "Delete");
  await row.waitFor({ state: "detached" });
  assert.equal((await fetch(url)).status, 404);
  await follow(page, "Next page");
  await sees(page, "day-35.txt");
  await assert.rejects(
    page.evaluate(() => {
      document.createElement("p").innerHTML = "text";
    }),
    /TrustedHTML/,
  );
}

// keyByKeyboard creates a key without the mouse.
async function keyByKeyboard(page) {
  await visit(page, "Keys");
  for (const key of ["Tab", "Enter", ..."anna", "Tab", "Space", "Enter"]) await page.keyboard.press(key);
  await sees(page, "AWS_SECRET_ACCESS_KEY");
  await page.keyboard.press("Escape");
  await page.getByRole("row", { name: /anna.*yes/ }).waitFor();
  await inspect(page, "keys");
}

async function access(page, granary) {
  const allowed = () => granary("bucket", "info", "holidays", "--json").match(/"read": true/g).length;
  await visit(page, "Buckets");
  await inspect(page, "buckets");
  await follow(page, "holidays");
  await press(page, "Set quota");
  await page.getByLabel("Size").fill("1.5G");
  await press(page, "Set");
  await sees(page, "of 1.5 GB");
  await press(page, "Delete bucket");
  await press(page, "Delete");
  await sees(page, "delete its objects and uploads first");
  await press(page, "Cancel");
  await press(page, "Allow a key");
  await page.getByRole("combobox").selectOption(JSON.parse(granary("key", "info", "anna", "--json")).id);
  await press(page, "Allow");
  await follow(page, "anna");
  await sees(page, "What it may do");
  assert.equal(allowed(), 2);
  await inspect(page, "key");
  await press(page, "Rotate");
  await press(page, "Rotate");
  await press(page, "Close");
  await press(page, "Revoke");
  await press(page, "Revoke");
  await sees(page, "New key");
  assert.equal(allowed(), 1);
  await visit(page, "Traffic");
  await sees(page, "403 SignatureDoesNotMatch");
  await inspect(page, "traffic");
}

// reader finds a link used, and signs in with a token that may only read.
async function reader(link, granary) {
  const page = await open(link);
  const signIn = async name => {
    await page.getByLabel("Token").fill(granary("token", "create", name, "--scope", "read").split("\n")[0]);
    await press(page, "Sign in");
    await sees(page, "Scope: read");
  };
  await sees(page, "This link was used already");
  await inspect(page, "sign-in");
  await signIn("phone");
  await visit(page, "Buckets");
  await follow(page, "holidays");
  await sees(page, "Browsing objects needs the scope keys");
  assert.equal(await page.locator("main button").count(), 0);
  await press(page, "Sign out");
  await sees(page, "With a link");

  // A reload asks only for the page's data, and that request notices a revoked token.
  await signIn("tablet");
  await visit(page, "Jobs");
  granary("token", "delete", "tablet");
  const asked = [];
  page.on("request", request => asked.push(...(request.url().match(/\/v1\/.*/) ?? [])));
  await page.reload();
  await sees(page, "With a link");
  assert.deepEqual(asked, ["/v1/jobs"]);
  await page.close();
}

async function real() {
  const folder = mkdtempSync(tmpdir() + "/console-"),
    data = ["--data", folder + "/data"];
  process.on("exit", () => rmSync(folder, { recursive: true }));
  const granary = (...args) => execFileSync(bin + "granary", [...args, ...data], { encoding: "utf8" });
  const { child } = await start(
    "granary",
    "server",
    ...data,
    "--name=attic",
    "--log-level=error",
    ...["s3", "admin", "peers"].map(name => `--${name}-listen=127.0.0.1:0`),
  );
  const linkIn = text => text.match(/http\S*#sign-in\S*/)[0];
  const link = linkIn(granary("init", "--replicas=1", "--zone=home")),
    page = await open(link);
  assert.doesNotMatch(page.url(), /code/);
  await firstBucket(page);
  await objects(page, folder + "/trip");
  await keyByKeyboard(page);
  await access(page, granary);
  await reader(link, granary);
  await page.goto(linkIn(granary("console", "--scope=admin")));
  await press(page, "Verify now");
  await press(page, "Verify");
  await sees(page, /Verified.*: intact/);
  child.kill();
  await sees(page, "The node does not answer");
  await inspect(page, "no-answer");
  await page.close();
}

const scenes = {
  healthy: planner,
  "site-down": null,
  "two-sites-down": null,
  "disk-lost": null,
  "layout-changing": jobs,
};
for (const name of process.argv.length > 2 ? process.argv.slice(2) : ["real", ...Object.keys(scenes)]) {
  console.log("==", name);
  await (name === "real"
    ? real()
    : scene(name, page => firstPage(page, name).then(() => scenes[name]?.(page))));
}
await browser.close();
console.log(`${process.exitCode ? "FAILED" : "passed"}: ${screens} screens, each in four views`);
