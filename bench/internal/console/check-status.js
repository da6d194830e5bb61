// The overview of a single node: with a backup, after a failed one, with a full disk, and with an acknowledged
// warning.

import assert from "node:assert/strict";
import { renameSync } from "node:fs";
import { firstBucket, open, press } from "./browser.js";
import { linkIn, startNode } from "./processes.js";
import { checkScreen, expectText, visitPage } from "./screens.js";

export async function checkSingleNodeStatus() {
  // With a small capacity, the other files on this machine's disk do not make the node nearly full.
  const node = await startNode("attic", { restartable: true, initFlags: ["--capacity=1G"] });
  const { folder, granary, link } = node,
    destination = folder + "/disk: blue",
    page = await open(link);
  const titles = page => page.locator(".warnings .state").allInnerTexts();
  await firstBucket(page);

  process.env.GRANARY_PASSPHRASE = "seven geese cross the frozen canal";
  granary("backup", "create", destination, "--new", "--allow-local");
  await visitPage(page, "Overview");
  await expectText(page, "Backed up");
  await page.locator(".health.good").waitFor();
  assert.equal(await page.locator("#page .warn, #page .bad").count(), 0);
  await checkScreen(page, "single-node");

  renameSync(destination, folder + "/unmounted");
  assert.throws(() => granary("backup", "create", destination));
  await expectText(page, "Last attempt failed");
  await page.locator(".health.warn").waitFor();
  assert.deepEqual(await titles(page), [`The last backup to ${destination} failed`]);
  await checkScreen(page, "backup-failed");
  renameSync(folder + "/unmounted", destination);
  granary("backup", "create", destination);
  delete process.env.GRANARY_PASSPHRASE;
  await page.close();

  await node.kill();
  await node.restart("--set=data.reserve=1000T");
  const full = await open(linkIn(granary("console")));
  await expectText(full, /^Full$/);
  await full.locator(".warnings > li:only-child").waitFor();
  assert.deepEqual(await titles(full), ["The disk is full"]);
  assert.equal(await full.locator("#page .cards .good").count(), 0);
  await checkScreen(full, "disk-full");
  await full.close();

  await node.kill();
  await node.restart("--set=s3.allow_http=true", "--s3-listen=0.0.0.0:0");
  const plain = await open(linkIn(granary("console", "--scope=admin")));
  await press(plain, "This is deliberate…");
  await press(plain, "Acknowledge");
  await expectText(plain, /^Acknowledged: S3 is served/);
  await plain.locator(".health.good").waitFor();
  await checkScreen(plain, "acknowledged");
  await plain.close();
  node.child.kill();
}
