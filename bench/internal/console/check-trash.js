// Tests the trash of a shared place as one of its members.

import assert from "node:assert/strict";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { drawn, open, press, rowAction } from "./browser.js";
import { password } from "./member.js";
import { checkScreen, expectText, followLink, visitPage } from "./screens.js";

// importFiles stores files, given by their contents, in the shared place.
function importFiles({ folder, granary }, name, files) {
  for (const [key, content] of Object.entries(files)) {
    mkdirSync(dirname(`${folder}/${name}/${key}`), { recursive: true });
    writeFileSync(`${folder}/${name}/${key}`, content);
  }
  granary("import", `${folder}/${name}`, "family");
}

async function deleteEntry(page, name) {
  await rowAction(page, name, "Delete");
  await expectText(page, "can restore deleted files from the trash for 30 days");
  await press(page.getByRole("dialog"), "Delete");
  await expectText(page, "To undo this, choose Trash");
  await page.getByRole("button", { name: "Actions for " + name }).waitFor({ state: "detached" });
}

export async function checkTrash(node) {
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
  const page = await open(granary("user", "invite", "anna").match(/http\S+/)[0]);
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
  await expectText(page, "of which 901 KB is in the trash");
  await checkScreen(page, "full-place");

  await visitPage(page, "Trash");
  await expectText(page, "4 files, 901 KB");
  assert.equal(await page.getByRole("button", { name: "Empty trash" }).count(), 0);
  await checkScreen(page, "trash");
  await followLink(page, "Taxes");
  await expectText(page, "family › Taxes");
  await checkScreen(page, "trash-folder");
  await followLink(page, "Back");
  await press(page, "Restore Taxes");
  await expectText(page, "Restored 2 files");
  assert.deepEqual(trashed(), ["list.txt", "song.mp3"]);

  await page.getByRole("button", { name: "Restore Taxes" }).waitFor({ state: "detached" });
  await press(page, "Restore list.txt");
  await press(page.getByRole("dialog"), "Restore");
  await expectText(page, "Restored 1 file");
  await page.reload();
  await drawn(page);
  const [download] = await Promise.all([page.waitForEvent("download"), press(page, "list.txt")]);
  assert.equal(readFileSync(await download.path(), "utf8"), "milk and bread");

  granary("place", "trash", "allow", "family", "user/anna");
  await page.reload();
  await press(page, "Empty trash");
  await checkScreen(page, "empty-trash");
  await press(page.getByRole("dialog"), "Empty trash");
  await expectText(page, "The trash is empty");
  assert.deepEqual(trashed(), []);
  await followLink(page, "Back");
  await followLink(page, "Taxes");
  await followLink(page, "2025");
  await page.getByRole("row", { name: /return.pdf.*900 KB/ }).waitFor();
  await page.close();
  child.kill();
}
