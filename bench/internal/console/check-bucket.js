// Tests of bucket settings, versions and folders against real nodes.

import assert from "node:assert/strict";
import { drawn, folderAction, press, rowAction } from "./browser.js";
import { checkScreen, expectText, followLink, visitPage } from "./screens.js";

const dialog = page => page.getByRole("dialog").last();
const setting = (page, name) => page.getByRole("group", { name, exact: true });
const row = (page, name) => page.getByRole("row").filter({ hasText: name });

// submit fills in the open dialog by label, and presses a button that must close it.
async function submit(page, label, fields = {}) {
  const name = await dialog(page).getAttribute("aria-label");
  for (const [text, value] of Object.entries(fields)) {
    const control = dialog(page).getByLabel(text);
    await (value === true ? control.check() : value.option ? control.selectOption(value.option) : control.fill(value));
  }
  await press(dialog(page), label);
  await page
    .getByRole("dialog", { name, exact: true })
    .waitFor({ state: "detached" })
    .catch(async () => assert.fail(await dialog(page).innerText()));
}

// change opens the dialog of a setting, submits it, and waits until the setting shows the result.
async function change(page, name, action, label, fields, result) {
  await press(setting(page, name), action);
  await submit(page, label, fields);
  await expectText(setting(page, name), result);
}

async function createBucket(page, name) {
  await visitPage(page, "Buckets");
  await press(page, "New bucket");
  await dialog(page).getByLabel("Name", { exact: true }).fill(name);
  await submit(page, "Create");
  await expectText(page, "No objects");
}

async function upload(page, files) {
  const toFile = ([name, text]) => ({ name, mimeType: "text/plain", buffer: Buffer.from(text) });
  await page.locator("[type=file]").setInputFiles(Object.entries(files).map(toFile));
}

async function fillFolder(page, name, files) {
  await press(page, "New folder");
  await submit(page, "Create", { Name: name });
  await followLink(page, name + "/");
  await expectText(page, "No objects");
  await upload(page, files);
  for (const file of Object.keys(files)) await row(page, file).waitFor();
  await followLink(page, "All objects");
  await row(page, name + "/").waitFor();
}

// reloadUntil reloads a page that shows the result of background work until the text appears.
async function reloadUntil(page, text) {
  const appears = () => page.getByText(text).first().waitFor({ timeout: 2000 });
  for (let tries = 0; tries < 15; tries++) {
    await page.reload();
    await drawn(page);
    if (await appears().then(() => true, () => false)) return;
  }
  await appears();
}

// checkBackupBucket makes a locked bucket with expiry, a replica in the remote store and a public folder, and
// undeletes a folder.
export async function checkBackupBucket(page, remote) {
  await createBucket(remote, "offsite");
  await visitPage(remote, "Access keys");
  await followLink(remote, "offsite");
  await press(remote, "Show secret");
  const exports = await remote.locator("dialog pre").innerText(),
    variable = name => exports.match(new RegExp(name + "=(\\S+)"))[1];

  await createBucket(page, "backups");
  await followLink(page, "Settings");
  await press(setting(page, "Object lock"), "Enable");
  await checkScreen(page, "lock");
  await submit(page, "Save", { "Default retention": { option: "compliance" }, "Retention in days": "30" });
  await expectText(dialog(page), "irreversible");
  await submit(page, "Lock permanently");
  await expectText(setting(page, "Object lock"), "Compliance mode for 30 days");
  await press(setting(page, "Lifecycle rules"), "Add rule");
  await dialog(page).getByLabel("Delete old versions").fill("60");
  await checkScreen(page, "lifecycle");
  await submit(page, "Save");
  await expectText(page, "Deletes old versions after 60 days");
  await press(setting(page, "Replication"), "Set up");
  await checkScreen(page, "replication");
  await submit(page, "Test and save", {
    "Endpoint URL": variable("AWS_ENDPOINT_URL"),
    "Existing bucket": "offsite",
    Region: variable("AWS_REGION"),
    "Access key ID": variable("AWS_ACCESS_KEY_ID"),
    "Secret access key": variable("AWS_SECRET_ACCESS_KEY"),
  });
  await press(page, "Make public");
  await submit(page, "Make public", { Folder: "shared" });
  await submit(page, "Publish anyway");
  await expectText(page, "Anyone can read in shared/");
  const publicURL = (await page.getByText("Each file is at").innerText()).match(/(http\S+)FILE/)[1];

  await followLink(page, "Objects");
  await fillFolder(page, "shared", { "menu.txt": "soup" });
  await fillFolder(page, "shared-drafts", { "menu.txt": "secret" });
  await fillFolder(page, "taxes", { "2025.txt": "old", "R&D <1>+é %41.txt": "awkward" });
  assert.equal(await (await fetch(publicURL + "menu.txt")).text(), "soup");
  assert.equal((await fetch(publicURL.replace(/\/$/, "-drafts/menu.txt"))).status, 403);
  await remote.keyboard.press("Escape");
  await followLink(remote, "offsite");
  await expectText(remote, "All objects");
  await reloadUntil(remote, "taxes/");

  await checkUndeletion(page);
  await checkVersions(page);
  await followLink(page, "Settings");
  await expectText(page, "Data protection");
  await reloadUntil(page, "Up to date");
  await checkScreen(page, "settings");
}

async function checkUndeletion(page) {
  for (const name of ["taxes/", "shared-drafts/"]) await page.getByLabel("Select " + name).check();
  await press(page, "Delete selected");
  await expectText(dialog(page), "This can be undone");
  await expectText(dialog(page), "60 days after the deletion");
  await checkScreen(page, "delete-folders");
  await submit(page, "Delete");
  await row(page, "taxes/").waitFor({ state: "detached" });
  await folderAction(page, "Show deleted");
  await row(page, "taxes/").getByText("deleted", { exact: true }).waitFor();
  assert.equal(await row(page, "shared/").getByText("deleted", { exact: true }).count(), 0);
  await checkScreen(page, "deleted");
  await rowAction(page, "taxes/", "Undelete");
  await expectText(dialog(page), "3 objects");
  await checkScreen(page, "undelete");
  await submit(page, "Undelete");
  await folderAction(page, "Hide deleted");
  await row(page, "shared-drafts/").waitFor({ state: "detached" });
  await followLink(page, "taxes/");
  await expectContent(page, "R&D <1>+é %41.txt", "awkward");
}

async function expectContent(page, name, text) {
  await press(page, name);
  assert.equal(await dialog(page).locator("pre").innerText(), text);
  await press(page, "Close");
}

async function checkVersions(page) {
  await upload(page, { "2025.txt": "newer" });
  await submit(page, "Overwrite");
  await row(page, "2025.txt").getByText("5 B").waitFor();
  await rowAction(page, "2025.txt", "Versions");
  await expectText(dialog(page), "current");
  await checkScreen(page, "versions");
  await press(dialog(page), "Delete…");
  await expectText(dialog(page), "This cannot be undone");
  await press(dialog(page), "Delete permanently");
  await expectText(dialog(page).getByRole("alert"), "keeps versions");
  await press(page, "Cancel");
  await rowAction(page, "2025.txt", "Versions");
  await press(dialog(page), "Restore");
  await expectText(dialog(page), "All other versions are kept");
  await submit(page, "Restore");
  await row(page, "2025.txt").getByText("3 B").waitFor();
  await expectContent(page, "2025.txt", "old");
}

// checkSuspended deletes and undeletes an object while versioning is suspended, when delete markers have no ID.
async function checkSuspended(page) {
  await change(page, "Versioning", "Enable", "Enable", {}, "Enabled");
  await followLink(page, "Objects");
  await expectText(page, "No objects");
  await upload(page, { "kept.txt": "kept" });
  await row(page, "kept.txt").waitFor();
  await followLink(page, "Settings");
  await change(page, "Versioning", "Suspend", "Suspend", {}, "Suspended");
  await followLink(page, "Objects");
  await folderAction(page, "Show deleted");
  await page.locator("a[href*=deleted]").first().waitFor();
  await rowAction(page, "kept.txt", "Delete");
  await expectText(dialog(page), "This may be permanent");
  await submit(page, "Delete");
  await row(page, "kept.txt").getByText("deleted", { exact: true }).waitFor();
  await rowAction(page, "kept.txt", "Undelete");
  await submit(page, "Undelete");
  await row(page, "kept.txt").getByText("4 B").waitFor();
  await expectContent(page, "kept.txt", "kept");
  await followLink(page, "Settings");
}

// checkOtherSettings sets each remaining setting, compares the result with the CLI's view, and removes some again.
export async function checkOtherSettings(page, granary) {
  const info = () => JSON.parse(granary("bucket", "info", "blog", "--json"));
  await createBucket(page, "blog");
  await followLink(page, "Settings");
  await checkSuspended(page);
  await press(setting(page, "Lifecycle rules"), "Add rule");
  await submit(page, "Save", { "Delete objects": "7" });
  await expectText(dialog(page), "would delete at least");
  assert.equal(info().lifecycle, undefined);
  await submit(page, "Save and delete");
  await expectText(setting(page, "Lifecycle rules"), "objects after 7 days");
  const origin = "https://example.org";
  for (const args of [
    ["Maximum retention", "Edit", "Save", { Days: "90" }, "90 days"],
    ["Lifecycle rules", "Add rule", "Save", { "Abort uploads": "2" }, "uploads after 2 days"],
    ["Permissions", "Grant access", "Grant", { "Key or person": { option: { index: 1 } }, Folder: "drafts" }, "drafts/"],
    ["Website", "Enable", "Save", { "Error document": "404.html", "whole bucket public": true }, "404.html"],
    ["CORS", "Add origin", "Save", { Origins: origin, PUT: true }, "GET, HEAD, PUT"],
    ["ACLs", "Edit", "Save", { "Let S3 clients": true }, "Enabled"],
    ["SSE-C", "Block", "Block", {}, "Blocked"],
    ["Quota", "Edit", "Save", { Size: "1GiB" }, "1.1 GB"],
    ["Quota", "Edit", "Save", { Objects: "1000" }, "1,000 objects"],
    ["Consistency", "Edit", "Save", { level: { option: "eventual" } }, "Eventual"],
    ["Offline reads", "Edit", "Save", { Hours: "72" }, "For 3 days"],
    ["Tags", "Add tag", "Save", { Key: "team", Value: "web" }, "team=web"],
    ["Event notifications", "Add webhook", "Add", { URL: "http://127.0.0.1:9/hook", suffix: ".html" }, "/hook"],
  ]) {
    await change(page, ...args);
  }
  await expectText(dialog(page), "Signing secret");
  await press(page, "Close");
  await checkScreen(page, "all-settings");
  const b = info();
  assert.deepEqual(
    [b.quota_bytes, b.lifecycle.length, b.public, b.website.error, b.offline_reads.max_age_seconds],
    [2 ** 30, 2, true, "404.html", 72 * 3600],
  );
  for (const args of [
    ["Event notifications", "Remove", "Remove", {}, "None"],
    ["Tags", "Remove", "Remove", {}, "None"],
    ["CORS", "Remove", "Remove", {}, "None"],
    ["Website", "Disable", "Disable", {}, "Off"],
    ["Public access", "Revoke all", "Revoke", {}, "None"],
    ["Policy", "Edit", "Save", { JSON: "" }, "None"],
    ["Block Public Access", "Edit", "Save", { "Reject public policies": true }, "Reject public policies"],
  ]) {
    await change(page, ...args);
  }
  assert.deepEqual([info().public, info().policy], [undefined, undefined]);
}

// checkStorageClasses changes the class and adds a transition, on the settings page of a cluster with an erasure code.
export async function checkStorageClasses(page) {
  await expectText(setting(page, "Storage class"), "STANDARD: full copies");
  const storageClass = { "Class of new objects": { option: "STANDARD_IA" } };
  await change(page, "Storage class", "Edit", "Save", storageClass, "STANDARD_IA: erasure-coded");
  const transition = { "Erasure-code objects after": "30" };
  await change(page, "Lifecycle rules", "Add rule", "Save", transition, "Moves objects to STANDARD_IA after 30 days");
  await checkScreen(page, "coded-settings");
}
