// Checks the site that "make docs" has built, in Chromium at the sizes of a desktop and a phone.
// "make docs CHECK=1" runs it.
//
// Every page must load without a failed request or one to another host, fit the width of the screen, and link only to
// pages and anchors that exist. The search must find the right pages. Screenshots go to bin/screenshots/docs.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFile, readdir } from "node:fs/promises";
import { createServer } from "node:http";
import { extname, join } from "node:path";
import { browser, phone } from "./browser.js";
import { bin } from "./processes.js";

const folder = bin + "docs";
const screens = { desktop: { viewport: { width: 1280, height: 800 } }, phone };

// searches has the first result of each query.
const searches = {
  "disk full": "how-to/disk-space.html",
  "restore a file": "how-to/backup.html",
  MinIO: "how-to/replace-minio.html",
  "shrink the cluster": "how-to/change-layout.html",
  "friend leaves": "how-to/change-layout.html",
  "move node to another home": "how-to/change-layout.html",
  "rename bucket": "how-to/change-layout.html",
  "bucket another owner": "how-to/change-layout.html",
  "stolen laptop": "how-to/change-layout.html",
  "leave granary": "how-to/change-layout.html",
};

// The site is served below a prefix, as on GitHub Pages, so that a link that begins with a slash fails.
const prefix = "/granary/";
const contentTypes = { ".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml" };
const server = createServer(async (request, response) => {
  const path = decodeURIComponent(new URL(request.url, "http://site").pathname),
    content = path.startsWith(prefix) && (await readFile(join(folder, path.slice(prefix.length))).catch(() => null));
  response.statusCode = content ? 200 : 404;
  response.setHeader("Content-Type", contentTypes[extname(path)] ?? "application/octet-stream");
  response.end(content || "");
}).listen(0, "127.0.0.1");
await once(server, "listening");
const site = `http://127.0.0.1:${server.address().port}${prefix}`;

const faults = new Set();
const nameOf = url => url.replace(site, "");

// newPage returns a page that reports script errors, failed requests, and requests to other hosts.
async function newPage(options) {
  const page = await browser.newPage(options);
  page.setDefaultTimeout(120_000); // only a failing check waits this long, unless the machine is overloaded
  const report = text => faults.add(`${nameOf(page.url())}: ${text}`);
  page.on("pageerror", error => report(error.message));
  page.on("request", request => {
    if (request.url().startsWith("http") && !request.url().startsWith(site)) report(`requests ${request.url()}`);
  });
  page.on("response", response => response.status() >= 400 && report(`cannot load ${response.url()}`));
  return page;
}

// measureOverflow runs in the browser, and returns by how many pixels the page can scroll sideways. mdBook clips its
// content instead of letting the whole page scroll, so its containers are measured too.
function measureOverflow() {
  const containers = [document.documentElement, ...document.querySelectorAll(".page, .content, main")];
  return Math.max(...containers.map(element => element.scrollWidth - element.clientWidth));
}

// listPages returns all pages that come from Markdown, and a sample of the thousands that show a source file or a
// directory. Those have no anchors, and come from one template.
async function listPages() {
  const sources = (await readdir(bin + "_book/src", { recursive: true })).sort(),
    chapters = sources.filter(name => name.endsWith(".md") && name !== "SUMMARY.md"),
    views = sources.filter(name => name.endsWith(".html"));
  return [...chapters.map(name => name.replace(/md$/, "html")), ...views.filter((_, i) => i % 100 === 0)];
}

// checkPages returns the anchors and links of each page. It resizes the window instead of loading a page twice.
async function checkPages(names) {
  const page = await newPage(screens.phone);
  const found = new Map();
  for (const name of names) {
    await page.goto(site + name);
    for (const screen of ["desktop", "phone"]) {
      await page.setViewportSize(screens[screen].viewport);
      const overflow = await page.evaluate(measureOverflow);
      if (overflow > 0) faults.add(`${name}: ${overflow} pixels too wide for a ${screen}`);
    }
    found.set(
      name,
      await page.evaluate(() => ({
        anchors: Array.from(document.querySelectorAll("[id]"), element => element.id),
        links: Array.from(document.querySelectorAll("a[href]"), element => element.href),
      })),
    );
  }
  await page.close();
  return found;
}

// checkLinks returns the number of different targets.
function checkLinks(pages, files) {
  const targets = new Set();
  for (const [name, { links }] of pages) {
    for (const link of links.filter(link => link.startsWith(new URL(site).origin))) {
      const [file, anchor] = decodeURIComponent(nameOf(link)).split("#");
      const exists = anchor ? pages.get(file)?.anchors.includes(anchor) : files.includes(file);
      if (!exists) faults.add(`${name}: broken link to ${nameOf(link)}`);
      targets.add(link);
    }
  }
  return targets.size;
}

// checkAsReader uses the navigation and the search as a reader would.
async function checkAsReader(screen) {
  const page = await newPage(screens[screen]);
  const screenshot = name =>
    page.screenshot({ path: `${bin}screenshots/docs/${screen}-${name}.png`, animations: "disabled" });
  const sidebar = page.getByRole("navigation", { name: "Table of contents" });
  await page.goto(site + "index.html");
  await screenshot("front");

  for (const step of ["Operate", "Disk space"]) {
    if (screen === "phone") await page.getByLabel("Toggle Table of Contents").click();
    await screenshot("navigation");
    await sidebar.getByRole("link", { name: step, exact: true }).click();
    await page.getByRole("heading", { level: 1, name: step }).waitFor();
  }
  await screenshot("guide");

  for (const [query, wanted] of Object.entries(searches)) {
    await page.goto(site + "index.html");
    await page.getByRole("button", { name: "Toggle Searchbar" }).click();
    await page.locator("#mdbook-searchbar-outer:not(.searching)").waitFor(); // the index has been loaded
    await page.getByRole("searchbox").pressSequentially(query);
    await page.getByText(`for '${query}'`).waitFor();
    await screenshot("search-" + query.replaceAll(" ", "-"));
    const overflow = await page.evaluate(measureOverflow);
    if (overflow > 0) faults.add(`the results for "${query}" are ${overflow} pixels too wide for a ${screen}`);

    const result = page.locator("#mdbook-searchresults a").first();
    console.log(`${screen}: "${query}" finds ${await result.innerText()}`);
    await result.click();
    await page.waitForURL(url => !url.pathname.endsWith("/index.html"));
    if (!page.url().startsWith(site + wanted)) faults.add(`"${query}" leads to ${nameOf(page.url())}, want ${wanted}`);
    await screenshot("found-" + query.replaceAll(" ", "-"));
  }
  await page.close();
}

for (const screen of Object.keys(screens)) await checkAsReader(screen);
const files = await readdir(folder, { recursive: true });
const pages = await checkPages(await listPages());
const targets = checkLinks(pages, files);
await browser.close();
server.close();

console.log(`checked ${pages.size} pages, and ${targets} targets of their links`);
assert.equal(faults.size, 0, ["", ...faults].join("\n"));
