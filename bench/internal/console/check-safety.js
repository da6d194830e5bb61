// @ts-check
// Tests that pages show what is true and do what they show, also while somebody else changes the cluster.

import assert from "node:assert/strict";
import { createHash, randomBytes } from "node:crypto";
import { sha256 } from "../../../core/api/console/static/sha256.js";
import { browser, drawn, open, press, rowAction } from "./browser.js";
import { loadModule, openPlace, writeFiles } from "./member.js";
import { checkScreen, expectText, followLink, visitPage } from "./screens.js";

/**
 * @typedef {import("playwright-core").Page} Page
 * @typedef {(...args: string[]) => string} Granary
 * @typedef {Awaited<ReturnType<typeof import("./processes.js").startNode>>} Node
 */

/** @param {Page} page */
const dialog = page => page.getByRole("dialog").last();
/** @type {(page: Page, name: string) => import("playwright-core").Locator} */
const setting = (page, name) => page.getByRole("group", { name, exact: true });
/** @type {(page: Page, name: string) => import("playwright-core").Locator} */
const row = (page, name) => page.getByRole("row").filter({ has: page.getByText(name, { exact: true }) });
/** @type {(granary: Granary, ...args: string[]) => any} */
const query = (granary, ...args) => JSON.parse(granary(...args, "--json"));

/**
 * submit presses a button of the open dialog, which must close it.
 * @param {Page} page
 * @param {string} label
 */
async function submit(page, label) {
  const name = (await dialog(page).getAttribute("aria-label")) ?? "";
  await press(dialog(page), label);
  await page.getByRole("dialog", { name, exact: true }).waitFor({ state: "detached" });
  await drawn(page);
}

/**
 * expectRefusal fills in a field of the open dialog, and expects an error on submitting it.
 * @param {Page} page
 * @param {{label: string, text: string, button: string}} input
 * @param {string} error
 */
async function expectRefusal(page, { label, text, button }, error) {
  await dialog(page).getByRole("textbox", { name: label }).first().fill(text);
  await press(dialog(page), button);
  await expectText(dialog(page).getByRole("alert"), error);
}

/**
 * go opens a page by its fragment, which needs no menu on a phone.
 * @param {Page} page
 * @param {string} hash
 */
async function go(page, hash) {
  await page.goto(new URL(hash, page.url()).href);
  await page.reload();
  await drawn(page);
}

/**
 * passTime lets the periodic refresh happen now.
 * @param {Page} page
 * @param {import("playwright-core").Locator} expected
 */
async function passTime(page, expected) {
  await page.clock.fastForward(60_000);
  await expected.first().waitFor();
}

/** @type {(page: Page, method: string, path: string, body?: object) => Promise<any>} */
async function callAPI(page, ...args) {
  const api = await loadModule(page, "api.js");
  return api.evaluate((/** @type {any} */ module, /** @type {any[]} */ list) => module.callAPI(...list), args);
}

/** @type {(page: Page, key: string) => Promise<void>} */
async function deleteUnseen(page, key) {
  const { method, url } = await callAPI(page, "GET", "my/buckets/anna/presign?op=delete&object=" + key);
  assert.ok((await fetch(url, { method })).ok);
}

export function checkSHA256() {
  for (const length of [...Array(130).keys(), 100_000]) {
    const message = randomBytes(length);
    assert.equal(sha256(message), createHash("sha256").update(message).digest("base64"), message.toString("hex"));
  }
}

/** @type {(page: Page, granary: Granary) => Promise<void>} */
async function checkNewBucket(page, granary) {
  await go(page, "#buckets");
  await press(page, "New bucket");
  await expectRefusal(page, { label: "Name", text: "a..b", button: "Create" }, "a..b");
  assert.deepEqual(query(granary, "key", "list"), []);
  await dialog(page).getByLabel("Name", { exact: true }).fill("Vault ");
  await submit(page, "Create");
  await expectText(page, "its new access key, vault");
  await checkScreen(page, "new-bucket");
  await press(page, "Show secret");
  await press(dialog(page), "Copy");
  await expectText(page, "Copied");
  await submit(page, "Close");

  // The start of a multipart upload is enough to give the bucket a size that no listing explains.
  const key = query(granary, "key", "list")[0].id,
    { url } = await callAPI(page, "GET", `buckets/vault/presign?op=start-upload&object=large&key=${key}`);
  assert.equal((await fetch(url, { method: "POST" })).status, 200);
  await go(page, "#bucket?name=vault");
  const size = (await page.getByText("1 unfinished upload").innerText()).split(/ · |,/)[1];
  assert.notEqual(size, "0 B");
  for (const hash of ["#buckets", "#usage"]) {
    await go(page, hash);
    await expectText(row(page, "vault"), size);
  }
}

/** @type {(page: Page, granary: Granary) => Promise<void>} */
async function checkLock(page, granary) {
  await go(page, "#bucket?name=vault&tab=settings");
  await press(setting(page, "Object lock"), "Enable");
  await expectText(page, "Existing versions do not get it");
  await checkScreen(page, "safe-lock");
  await submit(page, "Save");
  await submit(page, "Cancel");
  assert.ok(query(granary, "bucket", "info", "vault").grants[0].owner, "a canceled lock has restricted the key");
  await press(setting(page, "Object lock"), "Enable");
  await submit(page, "Save");
  await submit(page, "Lock permanently");
  await expectText(page, "Governance mode for 30 days");
  await followLink(setting(page, "Permissions"), "vault");
  await expectText(page, "It can read, list, write and delete in the whole bucket");
}

/** @type {(page: Page, granary: Granary) => Promise<void>} */
async function checkPublicAccess(page, granary) {
  const shown = setting(page, "Public access");
  granary("bucket", "public", "vault", "--prefix=web/");
  await go(page, "#bucket?name=vault&tab=settings");
  await press(shown, "Make public");
  await expectRefusal(page, { label: "Folder", text: "/", button: "Make public" }, "Folder needs the name");
  await dialog(page).getByRole("textbox").fill("web/sub");
  await submit(page, "Make public");
  await submit(page, "Publish anyway");
  await expectText(shown, "web/sub/ changes nothing now");
  await checkScreen(page, "public-folders");
  await press(shown, "Revoke");
  await expectText(dialog(page), "Anyone can read in web/");
  await checkScreen(page, "revoke-inner-folder");
  await submit(page, "Revoke");

  await press(setting(page, "Block Public Access"), "Edit");
  granary("bucket", "block-public", "vault", "--enable");
  await page.getByLabel("Reject public ACLs").check();
  await submit(page, "Save");
  await setting(page, "Block Public Access").getByText("On", { exact: true }).waitFor();
  assert.doesNotMatch(await shown.innerText(), /Anyone can/);

  granary("bucket", "block-public", "vault", "--disable");
  granary("bucket", "acls", "vault", "--enable", "--public-list", "--yes");
  await passTime(page, shown.getByText("Anyone can list, and in some cases read in the whole bucket"));
}

/** @type {(page: Page, granary: Granary) => Promise<void>} */
async function checkOperatorInput(page, granary) {
  await press(setting(page, "Quota"), "Edit");
  await expectRefusal(page, { label: "Size", text: "500 gx", button: "Save" }, 'Size "500 gx": unknown unit');
  await dialog(page).getByLabel("Size").fill("500g");
  await submit(page, "Save");
  await expectText(setting(page, "Quota"), "500.0 GB");
  await press(page, "Add rule");
  await page.getByLabel("Erasure-code objects").fill("30");
  await submit(page, "Save");
  await expectText(setting(page, "Lifecycle rules"), "the layout has no erasure code");

  granary("group", "create", "family");
  await go(page, "#people");
  await press(page, "New user");
  await dialog(page).getByLabel("Name", { exact: true }).fill("Ben");
  await page.getByLabel("Create an invitation").uncheck();
  await submit(page, "Create");
  for (const isMember of [true, false]) {
    await press(row(page, "ben"), "Groups");
    await dialog(page).getByLabel("family").setChecked(isMember);
    await submit(page, "Save");
    assert.deepEqual(query(granary, "user", "info", "ben").groups, isMember ? ["family"] : undefined);
  }
  await checkScreen(page, "people-with-groups");
}

/** @type {(page: Page, granary: Granary) => Promise<void>} */
async function checkKeys(page, granary) {
  const { id } = query(granary, "key", "create", "laptop", "--user=ben");
  await go(page, "#bucket?name=vault&tab=settings");
  await press(page, "Grant access");
  await press(dialog(page), "Grant");
  await expectText(dialog(page), "Choose a key or a person");
  await dialog(page).getByRole("combobox").selectOption("user/ben");
  await submit(page, "Grant");
  await followLink(page, "user ben");
  await row(page, "ben").waitFor();

  granary("key", "rotate", id, "--overlap=24h");
  await go(page, "#key?id=" + id);
  await expectText(page, "Why");
  for (const why of await page.getByText("Why", { exact: true }).all()) await why.click();
  for (const text of ["acts as user ben", "old secret still works until", "read permission of user/ben"]) {
    await expectText(page, text);
  }
  await checkScreen(page, "personal-key");
  granary("user", "disable", "ben");
  await passTime(page, page.getByText("User ben is disabled"));
  granary("key", "delete", id);
  await passTime(page, page.getByRole("heading", { name: "Not found" }));

  const owner = "the-backup-program-on-the-computer-in-the-attic-of-the-house";
  granary("key", "create", owner);
  granary("bucket", "create", "orphan", "--owner=" + owner);
  await go(page, "#buckets");
  await checkScreen(page, "long-owner");
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), "the page is too wide");
  granary("key", "delete", owner);
  await passTime(page, row(page, "orphan").getByText("was deleted"));
}

/**
 * checkOwner follows an operator.
 * @param {Node} node
 * @param {object} [options]
 */
export async function checkOwner({ granary, link, kill }, options) {
  const page = await open(link, options);
  assert.equal(await page.evaluate(() => isSecureContext), false);
  await page.clock.install();
  for (const check of [checkNewBucket, checkLock, checkPublicAccess, checkOperatorInput, checkKeys]) {
    await check(page, granary);
  }
  await page.close();
  await kill();
}

/** @type {(page: Page, granary: Granary) => Promise<void>} */
async function checkNewLinks(page, granary) {
  await rowAction(page, "Trip", "Share");
  await dialog(page).getByLabel("Anyone with the link").selectOption("upload");
  await expectRefusal(page, { label: "Size limit", text: "10", button: "Create link" }, "Size limit needs a unit");
  await expectRefusal(page, { label: "Size limit", text: "10 GB", button: "Create link" }, "at most 5 GiB");
  await dialog(page).getByLabel("Size limit").fill("10 mb");

  const creation = Promise.withResolvers();
  await page.route("**/v1/my/share-links", creation.resolve, { times: 1 });
  await press(page, "Create link");
  const route = await creation.promise;
  assert.equal(route.request().postDataJSON().max_file_bytes, 10e6);
  await press(page, "Cancel");
  await Promise.all([page.waitForResponse(response => response.request().method() === "DELETE"), route.continue()]);
  assert.ok(!query(granary, "share", "list")?.length, "a canceled link exists");
}

/** @type {(page: Page, granary: Granary) => Promise<void>} */
async function checkMoves(page, granary) {
  granary("share", "create", "anna/list.txt", "--file", "--expires=1d");
  granary("share", "create", "anna/Trip", "--expires=1d");
  await go(page, "#files");
  await rowAction(page, "list.txt", "Rename");
  await expectRefusal(page, { label: "New name", text: "Trip", button: "Rename" }, "The folder Trip is already there");
  await page.getByLabel("New name").fill("taken.txt");
  await press(dialog(page), "Rename");
  await expectText(page, "Not everything was moved");
  await submit(page, "Keep both");
  assert.equal(query(granary, "share", "list").length, 2);

  await rowAction(page, "taken.txt", "Move");
  await page.getByLabel("To folder").fill("Trip");
  await press(page, "Move here");
  await expectText(page, "Guests with these links will see the files");
  await checkScreen(page, "move-to-guests");
  await submit(page, "Cancel");
}

/** @type {(page: Page, granary: Granary) => Promise<void>} */
async function checkDeletedFiles(page, granary) {
  const guest = await browser.newPage();
  await guest.goto((await callAPI(page, "GET", "my/share-links")).find((/** @type {any} */ l) => !l.file).url);
  await expectText(guest, "sea.txt");
  await followLink(page, "Trip");
  await row(page, "sea.txt").waitFor();
  await deleteUnseen(page, "Trip/sea.txt");
  await press(guest, "sea.txt");
  await rowAction(page, "sea.txt", "Download");
  for (const reader of [page, guest]) await expectText(reader, "This file has been moved or deleted");
  await guest.close();

  // The folder has no marker, so only its link is left.
  await go(page, "#files");
  await expectText(row(page, "Trip"), "Shared by link");
  await press(page, "New folder");
  await expectRefusal(page, { label: "Name", text: " ", button: "Create" }, "Name cannot be empty");
  await expectRefusal(page, { label: "Name", text: "Trip", button: "Create" }, "is shared by link");
  await submit(page, "Cancel");
  await rowAction(page, "Trip", "Delete");
  await submit(page, "Delete");
  await row(page, "Trip").waitFor({ state: "detached" });
  assert.equal(query(granary, "share", "list").length, 1);

  await go(page, "#trash?name=anna");
  await expectText(page, "sea.txt");
  await deleteUnseen(page, "list.txt");
  await passTime(page, page.getByText("list.txt"));
  await go(page, "#files");
}

/** @param {Page} page */
async function checkDownloadDuringUpload(page) {
  const upload = Promise.withResolvers();
  await page.route(url => url.pathname.endsWith("/new.txt"), upload.resolve, { times: 1 });
  await page.locator("[type=file]").setInputFiles({ name: "new.txt", mimeType: "", buffer: Buffer.from("new") });
  const route = await upload.promise;
  page.on("dialog", prompt => assert.fail("the browser asks: " + prompt.type()));
  for (const name of ["empty.txt", "Papers"]) {
    const [saved] = await Promise.all([page.waitForEvent("download"), rowAction(page, name, "Download")]);
    assert.equal(await saved.failure(), null);
  }
  await route.continue();
  await row(page, "new.txt").waitFor();
  await rowAction(page, "Papers", "Delete");
  await submit(page, "Delete");
  await row(page, "Papers").waitFor({ state: "detached" });
}

/**
 * checkMember follows a member of a household.
 * @param {Node} node
 * @param {object} [options]
 */
export async function checkMember({ folder, granary, kill }, options) {
  const files = { "Trip/sea.txt": "sea", "Papers/tax": "tax", "list.txt": "milk", "taken.txt": "x", "empty.txt": "" },
    page = await openPlace(granary, writeFiles(folder + "/files", files), options);
  await page.clock.install();
  for (const check of [checkNewLinks, checkMoves, checkDeletedFiles, checkDownloadDuringUpload]) {
    await check(page, granary);
  }
  granary("user", "disable", "anna");
  await passTime(page, page.getByText("You have been signed out"));
  await checkScreen(page, "signed-out");
  await page.close();
  await kill();
}

/**
 * checkChangedPlan stages a removal while the plan of another change is being confirmed.
 * @param {Page} page
 */
export async function checkChangedPlan(page) {
  await page.clock.install();
  await visitPage(page, "Layout");
  await callAPI(page, "POST", "layout/assign", { node: "lyon-1", capacity_bytes: 90e6 });
  await passTime(page, page.getByText("1 staged change"));
  await followLink(page, "Show the plan");
  await press(page, "Apply…");
  await callAPI(page, "POST", "layout/remove", { node: "paris-2" });
  for (const box of await page.getByRole("checkbox").all()) await box.check();
  await press(page, "Apply");
  await expectText(page, "Somebody has changed the plan");
  await press(page, "Cancel");
  await expectText(page, "paris-2 · removed");
  assert.equal((await callAPI(page, "GET", "layout")).version, 1);
}
