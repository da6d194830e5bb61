// Tests a member's first steps in a folder: creating it, uploading to it, and opening PDFs.

import assert from "node:assert/strict";
import { press } from "./browser.js";
import { openPlace, writeFiles } from "./member.js";
import { disguisedPage, samplePDF } from "./pdf.js";
import { bin } from "./processes.js";
import { checkScreen, expectText, followLink } from "./screens.js";

// holdRequests delays the matching requests until the returned function is called.
async function holdRequests(page, pattern) {
  let release;
  const released = new Promise(resolve => (release = resolve));
  await page.route(pattern, route => released.then(() => route.continue()));
  return release;
}

// uploadToEmptyFolder watches the notice of an empty folder before, during and after the transfer.
async function uploadToEmptyFolder(page, files) {
  const notice = page.getByText("No files here");
  await notice.waitFor();
  const endPreparation = await holdRequests(page, "**/presign?op=list*"),
    endTransfer = await holdRequests(page, "**/presign?op=upload*"),
    endRefresh = await holdRequests(page, "**/v1/my/usage");
  await page.locator("[type=file]").setInputFiles(files);
  await expectText(page, "Preparing the upload");
  assert.ok(await notice.isHidden());
  endPreparation();
  await expectText(page, "Uploading file 1");
  await expectText(page, "An upload is in progress");
  assert.ok(await notice.isHidden());
  await checkScreen(page, "uploading-to-empty-folder");
  endTransfer();
  await expectText(page, `Uploaded ${files.length} of ${files.length} files`);
  assert.ok(await notice.isHidden());
  endRefresh();
}

// openPDF returns the tab in which a file has opened, after checking that it is isolated from the console.
async function openPDF(page, name) {
  const [tab] = await Promise.all([page.waitForEvent("popup"), press(page, name)]);
  await tab.waitForURL(/X-Amz-Signature/);
  const seen = await tab.evaluate(() => [document.contentType, opener, localStorage.length, document.referrer]);
  assert.deepEqual(seen, ["application/pdf", null, 0, ""]);
  assert.notEqual(new URL(tab.url()).origin, new URL(page.url()).origin);
  assert.notEqual(await tab.title(), "ran");
  return tab;
}

// findViewer returns the frame of Chromium's PDF viewer.
async function findViewer(tab) {
  const isViewer = frame => frame.url().startsWith("chrome-extension:");
  return tab.frames().find(isViewer) ?? tab.waitForEvent("framenavigated", isViewer);
}

export async function checkDetails({ child, folder, granary }, screen) {
  const page = await openPlace(granary, writeFiles(folder + "/files", { "notes.txt": "notes" }), screen);
  await page.getByRole("row", { name: /notes.txt.*\d{4}-\d\d-\d\d \d\d:\d\d/ }).waitFor();
  await checkScreen(page, "place");
  await press(page, "New folder");
  await page.getByLabel("Name, without slashes").fill("Taxes");
  await press(page, "Create");
  await followLink(page, "Taxes");

  // The stored types must not matter.
  await uploadToEmptyFolder(page, [
    { name: "Reçu 2025.PDF", mimeType: "application/octet-stream", buffer: Buffer.from(samplePDF) },
    { name: "page.pdf", mimeType: "text/html", buffer: Buffer.from(disguisedPage) },
  ]);
  let tab = await openPDF(page, "Reçu 2025.PDF");
  await (await findViewer(tab)).locator("#pagelength", { hasText: "1" }).waitFor({ state: "attached" });
  await tab.screenshot({ path: `${bin}screenshots/pdf-${page.viewportSize().width}.png` });
  await tab.close();
  tab = await openPDF(page, "page.pdf");
  await expectText(await findViewer(tab), "Failed to load PDF document");
  await tab.close();

  // Some browsers of phones have no viewer.
  await page.evaluate(() => Object.defineProperty(navigator, "pdfViewerEnabled", { value: false }));
  await press(page, "Reçu 2025.PDF");
  await expectText(page, "Download this file to open it with an app");
  await page.close();
  child.kill();
}
