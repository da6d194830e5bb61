// What the scripts here share: Chromium, and processes that end with the script.

import { spawn } from "node:child_process";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";

export const bin = fileURLToPath(new URL("../../bin/", import.meta.url));
export const require = createRequire(bin + "browser/");

export const browser = await require("playwright-core").chromium.launch({
  executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
  args: ["--disable-gpu"],
});

process.setMaxListeners(0); // each child process and temporary folder adds a listener for the exit

// start runs a program of bin, and returns it with the first line that it prints. A panic in its log ends the
// script.
export async function start(name, ...args) {
  const child = spawn(bin + name, args, { stdio: ["ignore", "pipe", "pipe"] });
  createInterface(child.stderr).on("line", line => {
    if (line.includes("level=ERROR msg=panic ")) throw new Error(line);
    console.error(line);
  });
  process.on("exit", () => child.kill());
  for await (const line of createInterface(child.stdout)) return { child, line };
  throw new Error(`${name} ${args.join(" ")} ended without a word`);
}

// open visits a URL in a new profile. Uncaught errors, and breaches of the content security policy, end the
// script.
export async function open(url, options) {
  const viewport = { width: 1280, height: 800 },
    page = await browser.newPage({ viewport, timezoneId: "Europe/Paris", ...options });
  page.setDefaultTimeout(120_000); // only a failing check waits this long, unless the machine is overloaded
  page.on("pageerror", error => {
    throw error;
  });
  page.on("console", message => {
    if (message.text().includes("Content Security Policy")) throw new Error(message.text());
  });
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
}
