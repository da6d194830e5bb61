// Tests places and their quotas, and runs the settings of "Connect an app" with rclone, restic and the AWS CLI.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { open, press } from "./browser.js";
import { checkScreen, expectText, followLink, visitPage } from "./screens.js";
import { timeout } from "./visitor.js";

// createGroup creates a group with a member and a place in one dialog, although a bucket has the group's name.
async function createGroup(operator, granary) {
  granary("user", "create", "ben");
  granary("bucket", "create", "kids");
  await press(operator, "New group");
  await operator.getByLabel("Name", { exact: true }).fill("kids");
  await operator.getByLabel("ben").check();
  await operator.getByLabel("Storage limit").fill("2 GB");
  await checkScreen(operator, "new-group");
  const addMember = await operator.locator("dialog .command").nth(1).innerText();
  await press(operator, "Create");
  await operator.getByLabel("Name of the place").fill("homework");
  await press(operator, "Create");
  await operator.getByRole("dialog").waitFor({ state: "detached" });
  const { members, places } = JSON.parse(granary("group", "info", "kids", "--json"));
  assert.deepEqual(members, ["user/ben"]);
  assert.deepEqual(places, [{ owner: "group/kids", bucket: "homework", quota_bytes: 2e9, trash_days: 30 }]);
  granary(...addMember.split(" ").slice(1));
}

// createPlaces creates a user whose name is taken by a bucket, and a shared place. It returns the user's invitation.
async function createPlaces(operator, granary) {
  granary("key", "create", "other");
  granary("bucket", "create", "anna");
  granary("group", "create", "family");
  granary("user", "default-quota", "1K");
  await visitPage(operator, "People");
  await press(operator, "New user");
  await operator.getByLabel("Name", { exact: true }).fill("anna");
  await operator.getByRole("combobox").selectOption("family");
  await operator.getByLabel("Storage limit").fill("1 MB");
  await checkScreen(operator, "new-user-with-place");
  await press(operator, "Create");
  await expectText(operator, "was created, but not the place");
  await operator.getByLabel("Name of the place").fill("own-files");
  const shown = await operator.locator("dialog .command").innerText();
  await press(operator, "Create");
  const invitation = await operator.locator("dialog pre").innerText();
  await press(operator, "Close");
  assert.match(granary("user", "info", "anna"), /quota +1.0 kB.*own-files, with a quota of 1.0 MB/is);
  assert.match(granary(...shown.split(" ").slice(1)), /own-files, with a quota of 1.0 MB/);

  await followLink(operator, "Groups");
  await operator.getByRole("button", { name: "family" }).waitFor();
  await press(operator, "Place");
  await operator.getByLabel("Storage limit").fill("500 gb");
  await checkScreen(operator, "shared-place");
  await press(operator, "Create place");
  await expectText(operator, "The place family can hold 500 GB");
  await createGroup(operator, granary);
  await visitPage(operator, "Buckets");
  await followLink(operator, "family");
  await expectText(operator, "To browse objects");
  return invitation;
}

async function readSnippets(page, app) {
  await page.locator("summary", { hasText: app }).click();
  return page.locator("details[open] pre").allInnerTexts();
}

// checkApps follows the instructions for each program in an empty home directory.
async function checkApps(page, home) {
  const env = { PATH: process.env.PATH, HOME: home, RESTIC_PASSWORD: "typed at the prompt" },
    run = (...lines) => String(execFileSync("sh", ["-ec", lines.join("\n")], { cwd: home, env, stdio: "pipe" }));
  function write(file, content) {
    mkdirSync(dirname(file), { recursive: true });
    writeFileSync(file, content);
  }
  await visitPage(page, "Connect an app");
  await press(page, "New key");
  await page.getByLabel("Name of the device").fill("laptop");
  await press(page, "Create");

  const [remote, copy] = await readSnippets(page, "rclone");
  await checkScreen(page, "app-settings");
  write(home + "/Documents/a.txt", "first");
  write(run("rclone config file").trim().split("\n").at(-1), remote);
  assert.equal(run(copy, "rclone cat granary:own-files/Documents/a.txt"), "first");
  run("rclone copyto Documents/a.txt granary:family/a.txt");
  assert.throws(() => run("rclone ls granary:anna"), /AccessDenied/);

  assert.match(run(...(await readSnippets(page, "restic")), "restic dump latest /Documents/a.txt"), /first$/);

  const [profile, sync] = await readSnippets(page, "AWS CLI");
  write(home + "/.aws/config", profile);
  write(home + "/Documents/b.txt", "b".repeat(900_000));
  run(sync, "rclone check Documents granary:own-files/Documents");

  write(home + "/Documents/c.txt", "c".repeat(200_000));
  assert.throws(() => run(copy + " --retries 1"), /QuotaExceeded/);
  await press(page, "Close");
}

// awaitFullTrash returns once the node refuses uploads to a place. The node decides that from a cached usage, which
// lacks the latest deletions. "bucket info" shows and refreshes the same cache, whereas the page's meter bypasses it.
function awaitFullTrash(granary, place) {
  for (const deadline = Date.now() + timeout; ; ) {
    const { usage, quota_bytes } = JSON.parse(granary("bucket", "info", place, "--json"));
    if (usage.trash_bytes >= quota_bytes) return;
    assert.ok(Date.now() < deadline, `the trash holds only ${usage.trash_bytes} of ${quota_bytes} bytes`);
  }
}

// checkMoveToSharedPlace moves a folder under the same name, and then a file whose name is taken in the other place.
async function checkMoveToSharedPlace(page, granary) {
  const move = async (name, folder) => {
    await page.getByLabel("Select " + name).check();
    await press(page, "Move selected");
    await page.getByLabel("To place").selectOption("family (shared with family)");
    if (folder) await page.getByRole("group", { name: "Folders" }).getByText(folder.trim()).waitFor();
    await page.getByLabel("To folder").fill(folder);
    await checkScreen(page, "move-to-place");
    await press(page, "Move here");
  };
  await move("Documents", "");
  await expectText(page, "Moved 2 files.");
  await page.getByLabel("Select Documents").waitFor({ state: "detached" });

  // The trash now holds b.txt twice, because rclone has also changed its date.
  awaitFullTrash(granary, "own-files");
  await page.locator("[type=file]").setInputFiles({ name: "a.txt", mimeType: "", buffer: Buffer.from("second") });
  await expectText(page, "The trash of this place is full");
  await checkScreen(page, "full-trash");
  granary("place", "trash", "empty", "own-files", "--yes");
  await press(page, "Try again");
  await move("a.txt", "Documents ");
  await expectText(page, "there: 1 KB");
  await press(page, "Replace 1 file");
  await expectText(page, "Moved 1 file.");
  await visitPage(page, "Files");
  await followLink(page, "family");
  await followLink(page, "Documents");
  await page.getByRole("row", { name: /a.txt.*1 KB/ }).waitFor();
}

export async function checkPlaces({ child, folder, granary, link }) {
  const operator = await open(link),
    anna = await open(await createPlaces(operator, granary));
  await operator.close();
  await anna.getByLabel("New password").fill("a long password");
  await press(anna, "Set password");
  await expectText(anna, "0 KB of 1.0 MB used");
  await checkApps(anna, folder + "/home");
  await visitPage(anna, "Files");
  await expectText(anna, "Shared with everybody in family");
  await checkScreen(anna, "places");
  await followLink(anna, "own-files");
  await expectText(anna, "Documents");
  await expectText(anna, "of 1.0 MB used");
  await checkScreen(anna, "place");
  await checkMoveToSharedPlace(anna, granary);
  assert.match(granary("user", "delete", "anna"), /own-files and its files are kept/);
  await anna.close();
  child.kill();
}
