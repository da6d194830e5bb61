// Follows an operator, a new user and her guests through a real node's pages: node journey.js [BROWSER-SCREEN...]
// Without arguments it runs all combinations, such as firefox-phone. Screenshots are saved in bin/screenshots/journey.
// QUICK=1 opens only the first photos in the viewer.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, readFileSync, readdirSync, statSync, writeFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { disguisedPage, samplePDF } from "./pdf.js";
import { photoDate, photoName, photoSize, writePhotos } from "./photos.js";
import { bin, startNode } from "./processes.js";
import { Visitor, browsers, launch, timeout } from "./visitor.js";

const viewports = { phone: { width: 390, height: 750, hasTouch: true }, desktop: { width: 1280, height: 800 } };
const photoCount = 200,
  sharedPhoto = 137,
  albumName = "Summer in Málaga",
  linkPassword = "sand and sea";

async function inviteUser(operator) {
  await operator.expectText("0 B stored");
  await operator.checkScreen("overview");
  await operator.visitPage("People");
  await operator.press("New user");
  await operator.fill("Name", "anna");
  await operator.checkScreen("new-user");
  await operator.press("Create");
  const invitation = await operator.readLink();
  await operator.checkScreen("invitation");
  return invitation;
}

async function acceptInvitation(user) {
  await user.fill("New password", "three green bicycles");
  await user.checkScreen("invitation");
  await user.press("Set password");
  await user.expectText("No files");
  await user.checkScreen("empty");
}

// uploadPhotos kills the node during the upload. The user does nothing about it.
async function uploadPhotos(user, folder, node) {
  await user.chooseFolder(folder);
  await user.waitFor("progress", () => document.body.innerText.match(/Uploading file (\d+)/)?.[1] >= 20);
  await node.kill();
  await user.expectText("No connection");
  await user.checkScreen("outage");
  await node.restart();
  await user.expectText(`Uploaded ${photoCount} of ${photoCount} files`);
  await user.find("Camera");
  await user.checkScreen("uploaded");
}

// expectThumbnails waits until each photo on the screen has a thumbnail.
const expectThumbnails = visitor =>
  visitor.waitFor("thumbnails", () => {
    const isOnScreen = ({ top, bottom }) => top >= 0 && bottom <= innerHeight;
    const entries = [...document.querySelectorAll("li, tr")].filter(
      e => e.innerText.includes(".JPG") && isOnScreen(e.getBoundingClientRect()),
    );
    return entries.length > 0 && entries.every(e => e.querySelector("canvas"));
  });

// scrollTo scrolls down until a long folder shows a name.
const scrollTo = (visitor, name) =>
  visitor.waitFor(name, name => (scrollBy(0, 2000), document.body.innerText.includes(name)), name);

function expectPhoto(visitor, number) {
  const isShown = (position, [width, height]) => {
    const viewer = document.querySelector("dialog[open]"),
      image = viewer?.querySelector("img");
    if (!image?.complete || !viewer.innerText.includes(position)) return false;
    const { right, bottom } = image.getBoundingClientRect(),
      fits = right <= innerWidth && bottom <= innerHeight;
    return fits && image.naturalWidth === width && image.naturalHeight === height;
  };
  return visitor.waitFor(`photo ${number}`, isShown, `${number} of ${photoCount}`, photoSize(number));
}

// viewPhotos steps through the first photos of the open folder, with the buttons and then with the keyboard.
async function viewPhotos(visitor, count) {
  await expectThumbnails(visitor);
  await visitor.checkScreen("thumbnails");
  await visitor.pressElement((await visitor.page.$$("canvas"))[1]);
  await expectPhoto(visitor, 2);
  await visitor.checkScreen("portrait");
  await visitor.press("Previous");
  await expectPhoto(visitor, 1);
  for (let number = 2; number <= count; number++) {
    await (number <= 3 ? visitor.press("Next") : visitor.page.keyboard.press("ArrowRight"));
    await expectPhoto(visitor, number);
    if (number === 3) await visitor.checkScreen("large-photo");
  }
  await visitor.page.evaluate(() => history.back());
  await visitor.waitFor("the folder again", () => !document.querySelector("dialog"));
  await expectThumbnails(visitor);
}

async function renameFolder(user) {
  await user.press("All files");
  await user.rowAction("Camera", "Rename");
  await user.fill("New name", albumName);
  await user.checkScreen("rename");
  await user.press("Rename");
  await user.expectText(`Moved ${photoCount} files`);
  await user.find(albumName);
  await user.checkScreen("renamed");
  assert.doesNotMatch(await user.page.evaluate(() => document.body.innerText), /Camera/);
}

// openPDFs opens a PDF, and a web page that claims to be one. Both must reach the browser's viewer.
async function openPDFs(user, folder) {
  const files = { "return.pdf": samplePDF, "page.pdf": disguisedPage };
  for (const [name, content] of Object.entries(files)) writeFileSync(`${folder}/${name}`, content);
  const picker = await user.page.waitForSelector("[type=file]");
  await picker.uploadFile(...Object.keys(files).map(name => `${folder}/${name}`));
  for (const name of Object.keys(files)) {
    await user.press(name);
    const tab = await (await user.page.browserContext().waitForTarget(t => t.url().includes(name), { timeout })).page();
    await tab.waitForFunction(() => document.contentType === "application/pdf" && document.readyState === "complete");
    assert.deepEqual(await tab.evaluate(() => [Boolean(opener), document.title === "ran"]), [false, false]);
    await tab.screenshot({ path: `${user.screenshots}-${name}.png`, captureBeyondViewport: false });
    await tab.close();
    await user.page.bringToFront();
  }
}

async function deleteAndRestore(user) {
  await user.press("Actions for " + albumName);
  await user.checkScreen("menu");
  await user.press("Delete");
  await user.expectText("from the trash");
  await user.checkScreen("delete");
  await user.press("Delete");
  await user.expectText("No files");
  await user.checkScreen("deleted");
  await user.press("Undo");
  await user.expectText(`Restored ${photoCount} files`);
  await user.rowAction(albumName, "Delete");
  await user.expectText("from the trash");
  await user.press("Delete");
  await user.expectText("No files");

  // The rename has left nothing in the trash.
  await user.press("Trash");
  await user.expectText(`${photoCount} files, `);
  await user.checkScreen("trash");
  assert.doesNotMatch(await user.page.evaluate(() => document.body.innerText), /Camera/);
  await user.press("Restore all");
  await user.expectText(`This restores ${photoCount} files`);
  await user.press("Restore");
  await user.expectText(`Restored ${photoCount} files`);
  await user.expectText("The trash is empty");
  await user.checkScreen("restored");
  await user.press("Back");
}

async function shareFolder(user) {
  await user.rowAction(albumName, "Share");
  await user.fill("Password (optional)", linkPassword);
  await user.checkScreen("share");
  await user.press("Create link");
  const link = await user.readLink();
  await user.checkScreen("link");
  await user.press("Close");
  await user.expectText("Shared");
  await user.checkScreen("shared");
  return link;
}

async function findAndShareFile(user) {
  await user.pressElement(await user.page.$("[type=search]"));
  await user.page.keyboard.type(`g_0${sharedPhoto}\n`);
  await user.expectText("1 result");
  const hasDate = date => document.querySelector("tbody time")?.dateTime === date;
  await user.waitFor("the photo's own date", hasDate, photoDate(sharedPhoto).toISOString());
  await expectThumbnails(user);
  await user.checkScreen("search");
  await user.rowAction(photoName(sharedPhoto), "Share");
  await user.find("Create link");
  await user.checkScreen("share-file");
  await user.press("Create link");
  return user.readLink();
}

async function downloadSharedFile(friend, originals) {
  const name = photoName(sharedPhoto);
  await friend.expectText(name);
  await friend.waitFor("the photo", () => document.querySelector("img"));
  await friend.checkScreen("file");
  await friend.press("Download");
  const file = await waitForDownload(friend, name);
  assert.ok(readFileSync(file).equals(readFileSync(`${originals}/${name}`)));
}

async function unlockLink(guest) {
  await guest.fill("Password", "a wrong guess");
  await guest.press("Open");
  await guest.expectText("The password is wrong");
  await guest.checkScreen("wrong-password");
  assert.ok(!(await guest.page.content()).includes(photoName(1)));
  await guest.fill("Password", linkPassword);
  await guest.press("Open");
  await guest.expectText(albumName);
}

// waitForDownload returns the path of a finished download. Browsers write to a temporary name, and Firefox reserves
// the final one with an empty file.
async function waitForDownload({ downloads }, name) {
  const deadline = Date.now() + timeout;
  while (!statSync(`${downloads}/${name}`, { throwIfNoEntry: false })?.size) {
    assert.ok(Date.now() < deadline, `${name} is not among the downloads: ${readdirSync(downloads)}`);
    await setTimeout(100);
  }
  return `${downloads}/${name}`;
}

// downloadAll compares the archive with the original photos, using Info-ZIP's unzip and diff.
async function downloadAll(guest, originals) {
  await guest.press("Download all");
  await guest.expectText(`Downloading ${photoCount} files`);
  await guest.checkScreen("download");

  const archive = await waitForDownload(guest, albumName + ".zip"),
    unpacked = guest.downloads + "/unpacked";
  execFileSync("unzip", ["-q", archive, "-d", unpacked], { stdio: "inherit" });
  execFileSync("diff", ["-r", originals, unpacked], { stdio: "inherit" });
  for (let number = 1; number <= photoCount; number++) {
    assert.deepEqual(statSync(`${unpacked}/${photoName(number)}`).mtime, photoDate(number), photoName(number));
  }
  console.log(`The archive has ${statSync(archive).size} bytes, and its contents and dates equal the upload`);
}

let photos; // the folder, which the first journey generates

async function runJourney(name) {
  const [browserName, screen] = name.split("-"),
    node = await startNode("attic", { loopback: true, restartable: true }),
    browser = await launch(browserName);
  console.log("==", name, await browser.version());

  // visit runs one person's steps in a new session, and returns their result.
  const visit = async (person, url, steps) => {
    const visitor = await Visitor.open(browser, {
      viewport: viewports[screen],
      screenshots: `${bin}screenshots/journey/${name}-${person}`,
      downloads: `${node.folder}/${person}`,
    });
    try {
      await visitor.page.goto(url);
      return await steps(visitor);
    } catch (error) {
      console.error("uncaught in the page:", visitor.errors);
      await visitor.saveScreenshot("failure");
      throw error;
    } finally {
      await visitor.page.close();
    }
  };

  try {
    if (!photos) await writePhotos(await browser.newPage(), (photos = node.folder + "/Camera"), photoCount);
    const invitation = await visit("operator", node.link, inviteUser);
    const links = await visit("user", invitation, async user => {
      await acceptInvitation(user);
      await uploadPhotos(user, photos, node);
      await user.press("Camera");
      await viewPhotos(user, process.env.QUICK ? 5 : photoCount);
      await renameFolder(user);
      await deleteAndRestore(user);
      await openPDFs(user, node.folder);
      return { folder: await shareFolder(user), file: await findAndShareFile(user) };
    });
    await visit("friend", links.file, friend => downloadSharedFile(friend, photos));
    await visit("guest", links.folder, async guest => {
      await unlockLink(guest);
      await viewPhotos(guest, 5);
      await scrollTo(guest, photoName(photoCount));
      await (await guest.find(photoName(photoCount))).scrollIntoView();
      await expectThumbnails(guest);
      await guest.checkScreen("last-thumbnails");
      await downloadAll(guest, photos);
    });
  } finally {
    await browser.close();
    node.child.kill();
  }
}

const journeys = Object.keys(browsers).flatMap(b => Object.keys(viewports).map(screen => `${b}-${screen}`));
mkdirSync(bin + "screenshots/journey", { recursive: true });
for (const name of process.argv.length > 2 ? process.argv.slice(2) : journeys) {
  assert.ok(journeys.includes(name), `unknown journey ${name}: choose from ${journeys.join(", ")}`);
  await runJourney(name);
}
console.log("passed");
