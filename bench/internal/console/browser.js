// The Chromium instance and the helpers that the Playwright scripts share.

import { bin, plainHost, require, start } from "./processes.js";

export const browser = await require("playwright-core").chromium.launch({
  executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
  args: ["--disable-gpu", "--no-proxy-server", `--host-resolver-rules=MAP ${plainHost} 127.0.0.1`],
});

// In every page of every profile, uncaught errors and breaches of the content security policy end the script.
const newContext = browser.newContext.bind(browser);
browser.newContext = async options => {
  const context = await newContext(options);
  context.on("weberror", failure => {
    throw failure.error();
  });
  context.on("console", message => {
    if (message.text().includes("Content Security Policy")) throw new Error(message.text());
  });
  return context;
};

// phone holds the options of open for a check that repeats the steps of another on a small touch screen.
export const phone = { viewport: { width: 360, height: 800 }, hasTouch: true };

// open visits a URL in a new profile.
export async function open(url, options) {
  const viewport = { width: 1280, height: 800 },
    page = await browser.newPage({ viewport, timezoneId: "Europe/Paris", ...options });
  page.setDefaultTimeout(120_000); // only a failing check waits this long, unless the machine is overloaded
  page.isPhone = options === phone;
  // SOURCES=1 loads the scripts and styles from the source tree, so that a change needs no new binary.
  if (process.env.SOURCES) {
    await page.route("**/console/*/*", route =>
      route.fulfill({ path: bin + "../core/api/console/static/" + route.request().url().split("/").at(-1) }),
    );
  }
  await page.goto(url);
  await drawn(page);
  return page;
}

export const drawn = page => page.locator("#page[aria-busy=false]").waitFor();
export const press = (within, name) => within.getByRole("button", { name, exact: true }).last().click();

// choose opens a menu by the name of its button, and activates an item.
export async function choose(page, menu, item) {
  await press(page, menu);
  await page.getByRole("menuitem", { name: item, exact: true }).click();
}
export const rowAction = (page, name, item) => choose(page, "Actions for " + name, item);
export const folderAction = (page, item) => choose(page, "Folder actions", item);

// scene runs f with a page that is signed in to a simulated cluster.
export async function scene(name, f) {
  const { child, line } = await start("bench", "console", "-scene", name),
    page = await open(JSON.parse(line).url);
  await f(page);
  await page.close();
  child.kill();
}

// firstBucket does what a newcomer does: it creates a bucket, and stores a file there.
export async function firstBucket(page) {
  await page.getByRole("link", { name: "Buckets" }).click();
  await press(page, "New bucket");
  await page.getByLabel("Name", { exact: true }).fill("holidays");
  await page.keyboard.press("Enter");
  await page
    .locator("[type=file]")
    .setInputFiles({ name: "a.txt", mimeType: "text/plain", buffer: Buffer.from("Hello") });
  await press(page, "a.txt");
  await page.getByText("Hello").waitFor();
  await page.keyboard.press("Escape");
  await page.getByRole("dialog").waitFor({ state: "detached" });
}
