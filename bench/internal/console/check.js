// Tests the console in Chromium against a real node and simulated clusters: node check.js [CHECK...]
// Each screen must pass the axe accessibility checks and fit three viewport widths. Screenshots are saved in
// bin/screenshots. UPDATE=1 rewrites the golden overview texts in testdata.

import { checkChangedPlan, checkMember, checkOwner, checkSHA256 } from "./check-safety.js";
import assert from "node:assert/strict";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { browser, firstBucket, open, phone, press, rowAction, scene } from "./browser.js";
import { checkBackupBucket, checkOtherSettings, checkStorageClasses } from "./check-bucket.js";
import { checkBrowsing } from "./check-browsing.js";
import { checkDetails } from "./check-details.js";
import { checkPasskeys } from "./check-passkeys.js";
import { checkFiles } from "./check-files.js";
import { checkPeople } from "./check-people.js";
import { checkLinkEndings, checkShare } from "./check-share.js";
import { checkLinkLimits } from "./check-link-limits.js";
import { checkPlaces } from "./check-places.js";
import { checkSessions } from "./check-sessions.js";
import { checkSignIn } from "./check-sign-in.js";
import { checkSingleNodeStatus } from "./check-status.js";
import { checkThumbnails } from "./check-thumbnails.js";
import { checkLargeTrash, checkTrash, checkUndo } from "./check-trash.js";
import { checkUploads } from "./check-uploads.js";
import { checkZip } from "./check-zip.js";
import { linkIn, startNode } from "./processes.js";
import { checkScreen, expectText, followLink, screens, visitPage } from "./screens.js";

// checkOverview compares the text of the overview page with a golden file. Numbers are masked, because they
// depend on the simulation's schedule.
async function checkOverview(page, name) {
  const file = new URL(`testdata/${name}.txt`, import.meta.url);
  const text =
    (await page.locator("#page").innerText())
      .replace(/\n+/g, "\n")
      .replace(/(?<![-\w.])\d[\d.]*(?= (of|%|.B))/g, "N")
      .replace(/(?<=(remove|assign|accept-loss|connect|replace) )[a-z2-7]{8}\b/g, "ID")
      .replace(/The last connection error was ".*?"\.|This node has no connection to it\./g, "CAUSE.")
      .replace(/\S+(?= will be full)/, "X") + "\n";
  if (process.env.UPDATE) writeFileSync(file, text);
  assert.equal(text, readFileSync(file, "utf8"));
  await checkScreen(page, name);
}

async function checkLayoutPlanner(page) {
  await page.getByRole("button", { name: "lyon-2" }).click();
  await expectText(page, "No requests fail without lyon-2");
  await press(page, "Close");
  await visitPage(page, "Jobs");
  await page.getByRole("link", { name: /^lyon-1/ }).click();
  await page.getByRole("row", { name: /lyon-1 idle/ }).first().waitFor();
  await checkScreen(page, "idle-jobs");
  await visitPage(page, "Usage");
  await checkScreen(page, "usage");
  await visitPage(page, "Layout");
  await checkScreen(page, "layout");
  await press(page, "Simulate…");
  await page.getByLabel("Add a node in zone").fill("nantes");
  await page.getByLabel("capacity").fill("150M");
  await press(page, "Simulate");
  await expectText(page, "new · 150.0 MB");
  await checkScreen(page, "simulation");
  await press(page, "Erasure code…");
  await page.getByRole("combobox").selectOption("2+1");
  await press(page, "Stage");
  await expectText(page, "With the erasure code 2+1");
  await expectText(page, "about as durable as two copies");
  await press(page, "Discard");
  await press(page.getByRole("dialog"), "Discard");
  await expectText(page, "Partitions per node");
  await press(page, "Change a role");
  await page.getByLabel("Remove the node").check();
  await press(page, "Stage");
  await expectText(page, "lille-1 · removed");
  await press(page, "Apply…");
  for (const box of await page.getByRole("checkbox").all()) await box.check();
  await checkScreen(page, "apply");
  await press(page, "Apply");
  await expectText(page, "Layout migration from");
}

// checkErasureCoding visits the pages besides the overview that change when the layout has a code.
async function checkErasureCoding(page) {
  await visitPage(page, "Usage");
  await expectText(page, /, or [1-9][\d.]* MB if they are erasure-coded/);
  await visitPage(page, "Layout");
  await expectText(page, /, or [1-9][\d.]* MB with the erasure code 2\+1/);
  await checkScreen(page, "coded-layout");
  await visitPage(page, "Buckets");
  await followLink(page, "photos");
  await followLink(page, "Settings");
  await checkStorageClasses(page);
  await visitPage(page, "Buckets");
  await page.getByRole("row", { name: /photos.*erasure-coded/ }).waitFor();
  await checkScreen(page, "coded-buckets");
}

async function checkJobs(page) {
  await visitPage(page, "Jobs");
  await press(page.getByRole("row").filter({ hasNotText: "paris-1" }), "Pause");
  await press(page.getByRole("dialog"), "Pause");
  await page.getByRole("row").filter({ hasNotText: "paris-1" }).getByRole("button", { name: "Resume" }).waitFor();
  await checkScreen(page, "jobs");
}

// checkOfflineNodes verifies that the pages for the whole cluster name the nodes that they lack.
async function checkOfflineNodes(page) {
  await press(page, "1 more like this");
  await expectText(page, "Node lyon-2 (zone lyon) is offline");
  await press(page, "Close");
  await visitPage(page, "Nodes");
  await page.getByRole("row", { name: /lyon-1.*offline.*\d\d:\d\d/ }).waitFor();
  await page.getByRole("row", { name: /lille-1.* free of .* (seconds|minutes) .*now/ }).waitFor();
  await checkScreen(page, "nodes");
  await press(page.getByRole("row", { name: /lyon-1/ }), "What to do");
  await expectText(page.getByRole("dialog"), "Node lyon-1 (zone lyon) is offline");
  assert.doesNotMatch(await page.getByRole("dialog").innerText(), /Stopping this node/);
  await checkScreen(page, "offline-node");
  await press(page, "Close");
  for (const name of ["Jobs", "Traffic"]) {
    await visitPage(page, name);
    await expectText(page, "lyon-1 and lyon-2: offline");
  }
  // The four nodes that are online have served 11, 31, 41 and 61 requests, of which each denied one.
  await page.locator(".figure").first().getByText("144").waitFor();
  assert.equal(await page.getByText("403 AccessDenied").count(), 4);
  await checkScreen(page, "cluster-traffic");
  await followLink(page, "lille-1");
  await page.locator(".figure").first().getByText("31").waitFor();
}

// checkSlowLinks adds the fields of a cluster with slow uplinks and NAT to the status, which the scenes lack.
async function checkSlowLinks(page) {
  await page.route("**/v1/status*", async route => {
    const json = await (await route.fetch()).json(),
      peer = json.nodes.find(n => n.name === "lyon-1");
    json.uplink = { capacity_bytes_per_second: 2.5e6, queue_delay_ms: 12, upload_limit_bytes_per_second: 2e6 };
    json.copy_backlog = { blocks: 1200, bytes: 1.2e9, seconds_left: 600 };
    peer.link = { rate_bytes_per_second: 1.9e6, saturated_bytes_per_second: 2.4e6, queue_delay_ms: 12 };
    Object.assign(peer, { no_open_port: true, relay: "lille-1", rtt_ms: 24 });
    await route.fulfill({ json });
  });
  await page.reload();
  for (const text of ["carries 20.0 Mbit/s", "15.2 Mbit/s", "about 10 minutes left", "via lille-1"]) {
    await expectText(page, text);
  }
  await checkScreen(page, "slow-links");
}

// dropFolder drags a local folder onto the object browser.
async function dropFolder(page, folder) {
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

async function checkObjectBrowser(page, folder) {
  const awkwardName = "<b>a+b %41 #é?'.html",
    markup = "<h1>not a heading</h1>";
  mkdirSync(folder);
  writeFileSync(`${folder}/${awkwardName}`, markup);
  await page.screenshot({ path: folder + "/beach.png", caret: "initial" });
  writeFileSync(folder + "/zebra.txt", "z".repeat(1e6));
  for (let i = 10; i < 35; i++) writeFileSync(`${folder}/day-${i}.txt`, "");
  await dropFolder(page, folder);
  await expectText(page, "Uploaded 28 of 28 files");
  await expectText(page, "trip/");
  await checkScreen(page, "bucket");
  await dropFolder(page, folder);
  await expectText(page, "Overwrite 28 objects?");
  await press(page, "Cancel");
  await followLink(page, "trip/");
  await page.getByRole("row", { name: "beach.png" }).locator("canvas").waitFor();
  await page.getByLabel("Select day-10.txt").check();
  await checkScreen(page, "folder");
  await press(page, "beach.png");
  await page.getByAltText("beach.png").evaluate(image => image.decode());
  await checkScreen(page, "preview");
  await press(page, "Close");
  await press(page, awkwardName);
  await expectText(page, markup);
  const [download] = await Promise.all([page.waitForEvent("download"), press(page, "Download")]);
  assert.equal(readFileSync(await download.path(), "utf8"), markup);
  await press(page, "Close");
  const row = page.getByRole("row").filter({ hasText: awkwardName });
  await rowAction(page, awkwardName, "Share");
  await press(page, "Create link");
  const url = await page.locator("dialog pre").innerText();
  await expectText(page, "works only on this computer");
  await checkScreen(page, "share");
  assert.equal(await (await fetch(url)).text(), markup);
  assert.equal((await fetch(url, { method: "DELETE" })).status, 403);
  await press(page, "Close");
  await rowAction(page, awkwardName, "Delete");
  await expectText(page, "This cannot be undone");
  await checkScreen(page, "delete");
  await press(page.getByRole("dialog"), "Delete");
  await row.waitFor({ state: "detached" });
  assert.equal((await fetch(url)).status, 404);
  await followLink(page, "Size");
  await page.getByRole("row").nth(1).getByText("zebra.txt").waitFor();
  await followLink(page, "Size");
  await page.getByRole("row").nth(1).getByText("day-10.txt").waitFor();
  await assert.rejects(
    page.evaluate(() => {
      document.createElement("p").innerHTML = "text";
    }),
    /TrustedHTML/,
  );
}

// createKeyByKeyboard creates an access key without using the mouse.
async function createKeyByKeyboard(page) {
  await visitPage(page, "Access keys");
  for (const key of ["Tab", "Enter", ..."anna", "Tab", "Space", "Enter"]) await page.keyboard.press(key);
  await expectText(page, "AWS_SECRET_ACCESS_KEY");
  await page.keyboard.press("Escape");
  await page.getByRole("row", { name: /anna.*yes/ }).waitFor();
  await checkScreen(page, "keys");

  // Escape also closes a form.
  await visitPage(page, "Buckets");
  await press(page, "New bucket");
  await page.getByRole("dialog").waitFor();
  await page.keyboard.press("Escape");
  await page.getByRole("dialog").waitFor({ state: "hidden" });
}

async function checkAccessControl(page, granary) {
  const allowed = () => granary("bucket", "info", "holidays", "--json").match(/"read": true/g).length;
  await visitPage(page, "Buckets");
  await checkScreen(page, "buckets");
  await followLink(page, "holidays");
  await followLink(page, "Settings");
  await press(page.getByRole("group", { name: "Quota" }), "Edit");
  await page.getByLabel("Size").fill("1.5G");
  await press(page, "Save");
  await expectText(page, "of 1.5 GB");
  await press(page, "Delete bucket");
  await press(page, "Delete");
  await expectText(page, "granary bucket delete BUCKET --with-contents");
  await press(page, "Cancel");
  await press(page, "Grant access");
  await page.getByRole("combobox").selectOption(JSON.parse(granary("key", "info", "anna", "--json")).id);
  await press(page, "Grant");
  await followLink(page, "anna");
  await expectText(page, "Bucket permissions");
  assert.equal(allowed(), 2);
  await checkScreen(page, "key");
  await press(page, "Rotate");
  await press(page.getByRole("dialog"), "Rotate");
  await press(page, "Close");
  await press(page, "Revoke");
  await press(page.getByRole("dialog"), "Revoke");
  await expectText(page, "New key");
  assert.equal(allowed(), 1);
  await visitPage(page, "Nodes");
  await page.getByRole("cell", { name: JSON.parse(granary("status", "--json")).version, exact: true }).waitFor();
  await visitPage(page, "Traffic");
  await expectText(page, "403 SignatureDoesNotMatch");
  await checkScreen(page, "traffic");
}

// checkReadOnly verifies that a used sign-in link is rejected, then signs in with a read-only token.
async function checkReadOnly(link, granary) {
  const page = await open(link);
  const signIn = async name => {
    await page.getByText("For operators").click();
    await page.getByLabel("Token").fill(granary("token", "create", name, "--scope", "read").split("\n")[0]);
    await press(page, "Use token");
    await expectText(page, "Scope: read");
  };
  await expectText(page, /This link .* used/);
  await checkScreen(page, "sign-in");
  await signIn("phone");
  await visitPage(page, "Buckets");
  await followLink(page, "holidays");
  await expectText(page, "Browsing objects requires scope keys");
  await followLink(page, "Settings");
  await expectText(page, "Data protection");
  assert.equal(await page.locator("main button").count(), 0);
  await press(page, "Sign out");
  await expectText(page, "For operators");

  // A reload requests only the page's data, and that request must detect a revoked token.
  await signIn("tablet");
  await visitPage(page, "Jobs");
  granary("token", "delete", "tablet");
  const requested = [];
  page.on("request", request => requested.push(...(request.url().match(/\/v1\/.*/) ?? [])));
  await page.reload();
  await expectText(page, "For operators");
  assert.deepEqual(requested, ["/v1/cluster/jobs", "/v1/login"]); // the latter is for the sign-in form
  await page.close();
}

// checkNewUser uses only the consoles of two new stores on one machine.
async function checkNewUser() {
  const [home, away] = [await startNode("attic"), await startNode("cellar", { loopback: true })];
  const [page, remote] = [await open(home.link), await open(away.link)];
  await checkBackupBucket(page, remote);
  for (const p of [page, remote]) await p.close();
  for (const { child } of [home, away]) child.kill();
}

async function checkSettings() {
  const { child, granary, link } = await startNode("attic"),
    page = await open(link);
  await checkOtherSettings(page, granary);
  await page.close();
  child.kill();
}

async function checkRealNode() {
  const { child, folder, granary, link } = await startNode("attic", { loopback: true }),
    page = await open(link);
  assert.doesNotMatch(page.url(), /code/);
  await firstBucket(page);
  await checkObjectBrowser(page, folder + "/trip");
  await createKeyByKeyboard(page);
  await checkAccessControl(page, granary);
  await checkReadOnly(link, granary);
  granary("alert", "add", "pager", "http://127.0.0.1:9/token");
  await page.goto(linkIn(granary("console", "--scope=admin")));
  await page.getByRole("row", { name: /pager http:..127.0.0.1/ }).waitFor();
  await expectText(page, /^28 objects; .* on disk/);
  await press(page, "Verify now");
  await press(page, "Verify");
  await expectText(page, /Verified.*: intact/);
  child.kill();
  await expectText(page, "The node is not responding");
  await checkScreen(page, "no-answer");
  await page.close();
}

// atBothWidths runs a check as on a phone and as on a desktop, each with a new node.
async function atBothWidths(check) {
  await check(await startNode("attic"), phone);
  await check(await startNode("attic"));
}

const scenes = {
  healthy: checkLayoutPlanner,
  "site-down": checkOfflineNodes,
  "two-sites-down": null,
  "disk-lost": checkSlowLinks,
  "layout-changing": checkJobs,
  coded: checkErasureCoding,
};
const real = {
  sha256: async () => checkSHA256(),
  owner: () => atBothWidths(checkOwner),
  member: () => atBothWidths(checkMember),
  "changed-plan": () => scene("healthy", checkChangedPlan),
  zip: () => startNode("attic").then(checkZip),
  real: checkRealNode,
  status: checkSingleNodeStatus,
  files: () => startNode("attic").then(checkFiles),
  browsing: () => startNode("attic").then(checkBrowsing),
  thumbnails: () => startNode("attic").then(checkThumbnails),
  uploads: () => startNode("attic", { loopback: true, restartable: true }).then(checkUploads),
  "new-user": checkNewUser,
  "sign-in": () => startNode("attic", { loopback: true }).then(checkSignIn),
  sessions: () => startNode("attic").then(checkSessions),
  passkeys: () => checkPasskeys(startNode),
  "link-limits": () => startNode("porch").then(checkLinkLimits),
  places: () => startNode("attic", { loopback: true }).then(checkPlaces),
  trash: () => atBothWidths(checkTrash),
  "large-trash": () => startNode("attic").then(checkLargeTrash),
  undo: () => atBothWidths(checkUndo),
  details: () => atBothWidths(checkDetails),
  settings: checkSettings,
  share: () => startNode("attic").then(checkShare),
  "link-endings": () => startNode("attic").then(checkLinkEndings),
  people: () => startNode("attic", { loopback: true }).then(checkPeople),
};
for (const name of process.argv.length > 2 ? process.argv.slice(2) : Object.keys({ ...real, ...scenes })) {
  console.log("==", name, `(after ${Math.round(process.uptime())} s)`);
  await (real[name]?.() ?? scene(name, page => checkOverview(page, name).then(() => scenes[name]?.(page))));
}
await browser.close();
console.log(`${process.exitCode ? "FAILED" : "passed"}: ${screens} screens, each in four views`);
