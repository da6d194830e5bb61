// Tests the trash of a place, and Undo, as a member.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { drawn, open, press, rowAction } from "./browser.js";
import { openPlace, password, writeFiles } from "./member.js";
import { checkScreen, expectText, followLink, visitPage } from "./screens.js";

// importFiles stores files, given by their contents, in the shared place.
function importFiles({ folder, granary }, name, files) {
  granary("import", writeFiles(`${folder}/${name}`, files), "family", "--replace");
}

const rows = page => page.locator("ul.trash > li");

async function expectRows(page, patterns) {
  await rows(page).nth(patterns.length - 1).waitFor();
  const texts = await rows(page).allInnerTexts();
  assert.equal(texts.length, patterns.length);
  texts.forEach((text, i) => assert.match(text, patterns[i]));
}

async function deleteEntry(page, name) {
  await rowAction(page, name, "Delete");
  await expectText(page, "can restore deleted files from the trash for 30 days");
  await press(page.getByRole("dialog"), "Delete");
  await page.getByRole("button", { name: "Undo" }).waitFor();
  await page.getByRole("button", { name: "Actions for " + name }).waitFor({ state: "detached" });
}

export async function checkTrash(node, screen) {
  const { child, granary } = node,
    trashed = () => JSON.parse(granary("place", "trash", "list", "family", "--json")).map(f => f.key);
  granary("group", "create", "family");
  granary("user", "create", "anna", "--group=family");
  granary("place", "create", "user/anna");
  granary("place", "create", "group/family", "--quota=1M");
  importFiles(node, "first", {
    "Taxes/2025/return.pdf": "r".repeat(900_000),
    "Taxes/letter to the tax office about the late return.txt": "letter",
    "list.txt": "milk",
    "song.mp3": "song",
    "old name.jpg": "photo",
  });
  const page = await open(granary("user", "invite", "anna").match(/http\S+/)[0], screen);
  await page.getByLabel("New password").fill(password);
  await press(page, "Set password");
  await followLink(page, "family");

  await rowAction(page, "old name.jpg", "Rename");
  await page.getByLabel("New name").fill("new name.jpg");
  await press(page, "Rename");
  await expectText(page, "Moved 1 file");
  await rowAction(page, "song.mp3", "Move");
  await page.getByLabel("To place").selectOption("anna (private)");
  await expectText(page, "everybody who shares it can still open and restore them");
  await checkScreen(page, "move-out-of-shared-place");
  await press(page, "Move here");
  await page.getByRole("button", { name: "Actions for song.mp3" }).waitFor({ state: "detached" });
  importFiles(node, "second", { "list.txt": "milk and bread" });
  await deleteEntry(page, "Taxes");
  await expectText(page, "KB is in the trash, which can hold 1.0 MB");
  await checkScreen(page, "full-place");

  await visitPage(page, "Trash");
  await expectText(page, "4 files, 901 KB");
  await expectRows(page, [
    /^(return.pdf\nfrom Taxes.2025\n900|letter .*\nfrom Taxes\n1) KB\nDeleted \d{4}-\d\d-\d\d \d\d:\d\d\n/,
    /^(return.pdf\nfrom Taxes.2025\n900|letter .*\nfrom Taxes\n1) KB\nDeleted/,
    /^list.txt\nfrom family\n1 KB\nReplaced/,
    /^song.mp3\nfrom family\n1 KB\nDeleted/,
  ]);
  assert.equal(await page.getByRole("button", { name: /Empty trash|for good/ }).count(), 0);
  await checkScreen(page, "trash");
  await followLink(page, "from Taxes/2025");
  await expectText(page, "1 file, 900 KB");
  await checkScreen(page, "trash-folder");
  await followLink(page, "Taxes");
  await expectText(page, "2 files, 901 KB");
  await press(page, "Restore folder");
  await expectText(page, "This restores 2 files");
  await press(page.getByRole("dialog"), "Restore");
  await expectText(page, "Nothing is left here");
  assert.deepEqual(trashed(), ["list.txt", "song.mp3"]);

  await followLink(page, "Back");
  await press(page, "Restore list.txt");
  await press(page.getByRole("dialog"), "Restore");
  await expectText(page, "Restored 1 file");
  await drawn(page);
  const [download] = await Promise.all([page.waitForEvent("download"), press(page, "list.txt")]);
  assert.equal(readFileSync(await download.path(), "utf8"), "milk and bread");

  granary("place", "trash", "allow", "family", "user/anna");
  await checkPermanentDeletion(page, granary);
  assert.deepEqual(trashed(), ["list.txt"]);
  await press(page, "Empty trash");
  await checkScreen(page, "empty-trash");
  await press(page.getByRole("dialog"), "Empty trash");
  await expectText(page, "The trash is empty");
  assert.deepEqual(trashed(), []);
  await followLink(page, "Back");
  await page.getByRole("row", { name: /song.mp3/ }).waitFor();
  await followLink(page, "Taxes");
  await followLink(page, "2025");
  await page.getByRole("row", { name: /return.pdf.*900 KB/ }).waitFor();
  await page.close();
  child.kill();
}

// checkPermanentDeletion deletes one file from the trash, and tries the same with one that is no longer there.
async function checkPermanentDeletion(page, granary) {
  await followLink(page, "Back");
  await deleteEntry(page, "new name.jpg");
  await visitPage(page, "Trash");
  await expectRows(page, [/^new name.jpg/, /^list.txt/, /^song.mp3/]);
  await checkScreen(page, "trash-of-emptier");
  await press(page, "Delete new name.jpg for good");
  await checkScreen(page, "delete-for-good");
  await press(page, "Delete for good");
  await expectText(page, "Deleted 1 file for good");
  await expectText(page, "2 files, 1 KB");

  granary("object", "undelete", "family", "song.mp3");
  await press(page, "Delete song.mp3 for good");
  await press(page, "Delete for good");
  await expectText(page, "Nothing was deleted");
  await expectText(page, "1 file, 1 KB");
}

// checkUndo undoes the deletion of a file, of a selection and of a folder.
export async function checkUndo({ child, folder, granary }, screen) {
  const trashed = () => JSON.parse(granary("place", "trash", "list", "anna", "--json")).map(f => f.key),
    awkward = "Trip/ R&D\t<1>.txt"; // the tab keeps it out of a batch
  const files = { "a.txt": "a", "b.txt": "b", "Trip/earlier.txt": "1", "Trip/plan.txt": "old", [awkward]: "2" },
    page = await openPlace(granary, writeFiles(folder + "/first", files), screen),
    expectEntry = name => page.getByRole("button", { name: "Actions for " + name }).waitFor();

  await deleteEntry(page, "a.txt");
  await checkScreen(page, "undo");
  await page.route("**/trash/restore", route => route.abort(), { times: 1 });
  await press(page, "Undo");
  await expectText(page, "The node is not responding");
  await press(page, "Undo");
  await expectText(page, "Restored 1 file.");
  await expectEntry("a.txt");

  await rowAction(page, "a.txt", "Select");
  await page.getByLabel("Select b.txt").check();
  await press(page, "Delete selected");
  await press(page.getByRole("dialog"), "Delete");
  await expectText(page, "Deleted 2 files.");
  await press(page, "Undo");
  await expectText(page, "Restored 2 files.");
  await expectEntry("b.txt");
  assert.deepEqual(trashed(), []);

  // A file that was deleted before its folder stays deleted, and one that was uploaded afterwards stays current.
  await followLink(page, "Trip");
  await deleteEntry(page, "earlier.txt");
  await followLink(page, "All files");
  await deleteEntry(page, "Trip");
  granary("import", writeFiles(folder + "/second", { "Trip/plan.txt": "newer" }), "anna", "--replace");
  await press(page, "Undo");
  await expectText(page, /1 file could not be restored.\sTrip.plan.txt: another file has its name now/);
  assert.deepEqual(trashed(), ["Trip/earlier.txt", "Trip/plan.txt"]);
  await followLink(page, "Trip");
  await press(page, "plan.txt");
  assert.equal(await page.locator("dialog pre").innerText(), "newer");
  await press(page, "Close");
  await page.getByRole("dialog").waitFor({ state: "detached" });

  // The part of a deletion that has succeeded can be undone.
  await followLink(page, "All files");
  await page.route("**/presign?op=delete&*", route => route.abort(), { times: 1 });
  await rowAction(page, "Trip", "Delete");
  await press(page.getByRole("dialog"), "Delete");
  await expectText(page, "1 file could not be deleted");
  await press(page, "Cancel");
  await press(page, "Undo");
  await expectText(page, "Restored 1 file.");
  assert.deepEqual(trashed(), ["Trip/earlier.txt", "Trip/plan.txt"]);
  await page.close();
  child.kill();
}

// checkLargeTrash replaces the server's listing with 12,000 files, of which the newest come last.
export async function checkLargeTrash({ child, folder, granary }) {
  const page = await openPlace(granary, writeFiles(folder + "/files", { "a.txt": "a" })),
    timeOf = n => new Date(1e12 + n - (n % 3)),
    fileAt = n => ({ key: `f/${10_000 + n}`, version: "v", size: 1000, deleted: true, time: timeOf(n) });
  let requests = 0,
    release,
    lastPage = new Promise(resolve => (release = resolve));
  await page.route(/\/trash\?/, async route => {
    const n = Number(new URL(route.request().url()).searchParams.get("from")),
      files = Array.from({ length: 1000 }, (_, i) => fileAt(1000 * n + i));
    requests++;
    if (n === 11 && (await lastPage) === "fail") return route.abort();
    await route.fulfill({ json: { files, can_empty: true, next: n < 11 ? String(n + 1) : undefined } });
  });

  await visitPage(page, "Trash");
  await expectText(page, "11,000 files found so far. More recent ones may still appear");
  assert.equal(await page.getByRole("button", { name: "Empty trash" }).count(), 0);
  release("fail");
  await expectText(page, "The list is incomplete");
  assert.equal(await page.getByRole("button", { name: "Empty trash" }).count(), 0);
  lastPage = null;
  await press(page, "Try again");
  await expectText(page, /12,000 files, 12.0 MB.*The list ends after 10,000 files/);
  assert.match(await rows(page).first().innerText(), /^21997/);

  // Restoring one file does not read the place again.
  requests = 0;
  await page.route("**/trash/restore", route => route.fulfill({ json: {} }));
  await press(page, "Restore 21997");
  await expectText(page, "11,999 files");
  assert.equal(requests, 0);

  // Three files share each time, and the list has ended after the first of three.
  await followLink(page, "show older ones");
  await expectText(page, "Newer files are not shown");
  assert.match(await rows(page).first().innerText(), /^11999/);
  await page.close();
  child.kill();
}
