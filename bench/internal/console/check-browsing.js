// Tests what a member sees of a place: the layout, the order of names, long folders, the search and the viewer.

import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { browser, choose, drawn, press, rowAction } from "./browser.js";
import { loadModule, openPlace } from "./member.js";
import { photoName, writePhotos } from "./photos.js";
import { checkScreen, expectText, followLink } from "./screens.js";

const topFiles = ["Budget.xlsx", "notes.txt", "Old letters.zip", "Scan.pdf", "Scan 2.pdf", "scan 9.pdf", "Scan 10.pdf"],
  logCount = 1050; // more than one response of S3 holds

const shownNames = page => page.locator(".files .name").allInnerTexts();

async function writePlace(root) {
  const logs = Array.from({ length: logCount }, (_, i) => `Logs/day ${i + 1}.txt`),
    taxes = ["Documents/Tax-return.pdf", "Documents/Taxes/2025/Recu\u0327 e\u0301te\u0301.pdf", "Zoo/syntax.txt"];
  for (const name of [...topFiles, ...logs, ...taxes, "song.mp3", "Talk.pptx"]) {
    mkdirSync(dirname(`${root}/${name}`), { recursive: true });
    writeFileSync(`${root}/${name}`, name);
  }
  const page = await browser.newPage();
  await writePhotos(page, root + "/Photos", 14, number => (number % 4 === 2 ? [480, 640] : [640, 480]));
  await page.close();
}

async function checkLayout(page) {
  await expectText(page, "Talk.pptx");
  const folders = ["Documents", "Logs", "Photos", "Zoo"];
  assert.deepEqual(await shownNames(page), [...folders, ...topFiles, "song.mp3", "Talk.pptx"]);
  const icons = await page.locator(".frame svg").evaluateAll(list => list.map(svg => svg.firstChild.outerHTML));
  assert.equal(new Set(icons).size, 7, "each type of file has its own icon");
  assert.doesNotMatch(await page.locator("body").innerText(), /\d B\b|\bbytes|bucket|object|prefix|S3|aws/i);
  await checkScreen(page, "member-files");

  await page.setViewportSize({ width: 360, height: 640 });
  const { y } = await page.locator("tbody").boundingBox();
  assert.ok(y < 640 / 3, `on a phone, the list starts at ${y} pixels`);
  await page.setViewportSize({ width: 1280, height: 800 });
  await press(page, "Actions for notes.txt");
  await checkScreen(page, "member-menu");
  await page.keyboard.press("Escape");
  assert.equal(await page.locator(":focus").getAttribute("aria-label"), "Actions for notes.txt");

  await choose(page, "Sort", "Largest first");
  await page.getByRole("row").nth(folders.length + 1).getByText("Old letters.zip").waitFor();
  await choose(page, "Sort", "Name, A to Z");
  await page.getByRole("row").nth(folders.length + 1).getByText("Budget.xlsx").waitFor();
}

async function checkLongFolder(page) {
  await followLink(page, "Logs");
  await expectText(page, "day 1.txt");
  await page.getByText("Loading…").waitFor({ state: "detached" });
  assert.equal((await shownNames(page)).length, 100);
  await page.waitForFunction(n => (scrollBy(0, 1e5), document.querySelectorAll(".name").length === n), logCount);
  assert.deepEqual(await shownNames(page), Array.from({ length: logCount }, (_, i) => `day ${i + 1}.txt`));

  // A change keeps the position and the selection.
  await page.getByLabel("Select day 1040.txt").check();
  await rowAction(page, "day 1041.txt", "Rename");
  await page.getByLabel("New name").waitFor();
  await page.keyboard.type("day 1041 again\n");
  await expectText(page, "day 1041 again.txt");
  const { y } = await page.getByLabel("Select day 1040.txt").boundingBox();
  assert.ok(y > 0 && y < page.viewportSize().height && (await page.getByLabel("Select day 1040.txt").isChecked()));
  await press(page, "Select all");
  await expectText(page, "1,050 selected");
}

async function search(page, text, result) {
  await page.getByRole("searchbox").fill(text);
  await page.keyboard.press("Enter");
  await page.waitForURL(url => url.hash.includes("q=" + encodeURIComponent(text)));
  await drawn(page);
  await expectText(page, result);
}

async function checkSearch(page) {
  // The second response is held back. The results of the first appear nevertheless, and the search can be stopped.
  let release;
  const released = new Promise(resolve => (release = resolve));
  await page.route(/continuation-token/, route => released.then(() => route.continue()), { times: 1 });
  await search(page, "TAX", "Searching… 2 found");
  assert.deepEqual(await shownNames(page), ["Taxes", "Tax-return.pdf"]);
  await press(page, "Stop");
  await expectText(page, "Stopped");
  release();
  await press(page, "Continue");
  await expectText(page, "3 results");
  await checkScreen(page, "search");

  await rowAction(page, "syntax.txt", "Move");
  await page.getByLabel("To folder").fill("Documents");
  await press(page, "Move here");
  await page.getByRole("row", { name: /syntax.txt in Documents/ }).waitFor();
  await search(page, "ÉTÉ reç", "in Documents/Taxes/2025");
  await search(page, "unicorn", "Nothing found");
  await checkScreen(page, "nothing-found");
  await followLink(page, "All files");
}

// checkListingBound gives a listing a source that never ends.
async function checkListingBound(page) {
  const counts = await (await loadModule(page, "listing.js")).evaluate(async ({ Listing }) => {
    const listing = new Listing({ next: async () => ({ value: {} }) }, () => {});
    await listing.load();
    const first = listing.entries.length;
    await listing.load();
    return [first, listing.entries.length, listing.state];
  });
  assert.deepEqual(counts, [10_000, 20_000, "paused"]);
}

async function checkGrid(page) {
  await followLink(page, "Photos");
  await page.locator(".tiles canvas").nth(13).waitFor();
  await checkScreen(page, "member-grid");

  // However the viewer is closed, the next step back leaves the folder.
  const folderURL = page.url();
  for (const close of [() => page.goBack(), () => press(page, "Close"), () => page.keyboard.press("Escape")]) {
    await press(page, photoName(2));
    await expectText(page, "2 of 14");
    await close();
    await page.getByRole("dialog").waitFor({ state: "detached" });
    assert.equal(page.url(), folderURL);
  }
  await page.goBack();
  await followLink(page, "Photos");

  await rowAction(page, photoName(1), "Select");
  await press(page, photoName(3));
  await expectText(page, "2 selected");
  await checkScreen(page, "member-grid-selection");
  await followLink(page, "Show as a list");
  await page.getByRole("row", { name: photoName(1) }).locator("canvas").waitFor();
  await checkScreen(page, "member-photo-list");
}

export async function checkBrowsing({ child, folder, granary }) {
  await writePlace(folder + "/files");
  const page = await openPlace(granary, folder + "/files");
  await checkLayout(page);
  await checkLongFolder(page);
  await checkSearch(page);
  await checkListingBound(page);
  await checkGrid(page);
  await page.close();
  child.kill();
}
