// Measures page load latency with 100 simulated nodes and 10,000 buckets, and fails if a median is 100 ms or
// more. A click is timed from the URL change and a reload from the document request, each until the frame
// with the page's data is rendered. All nodes share one thread, and the simulated network has no latency.

import { loadavg } from "node:os";
import { browser, scene } from "./browser.js";

const limit = 100,
  rounds = 5;

// stopwatch is injected into the page to record when rendering finishes.
function stopwatch() {
  window.rendered = () =>
    new Promise(done =>
      new MutationObserver(([{ target }], observer) => {
        if (target.ariaBusy !== "false") return;
        observer.disconnect();
        requestAnimationFrame(() => setTimeout(() => done(performance.now())));
      }).observe(document, { subtree: true, attributeFilter: ["aria-busy"] }),
    );
  window.loaded = rendered();
}

// tick advances the cluster by a second before each load, so that the node must query its peers again.
const tick = page => fetch(new URL("/tick", page.url()), { method: "POST" });
const click = (page, address) => tick(page).then(() => navigate(page, address));

const navigate = (page, address) =>
  page.evaluate(async address => {
    const began = performance.now();
    location.hash = address;
    return (await rendered()) - began;
  }, address);

async function reload(page) {
  await tick(page);
  await page.reload();
  return page.evaluate(() => loaded);
}

await scene("large", async page => {
  await page.addInitScript(stopwatch);
  await reload(page);
  await click(page, "keys?text=team-99");
  const key = (await page.locator("td a").getAttribute("href")).slice(1);
  const pages = [
    // Each URL fragment is paired with text that appears only once the page's data has loaded.
    ["overview", "nice-20"],
    ["buckets", "project-0023"],
    ["buckets?text=9999", "project-9999"],
    ["bucket?name=photos", "024.jpg"],
    ["keys", "team-23"],
    [key, "project-9924"],
    ["usage", "nice-20"],
    ["layout", "nice-20"],
    ["nodes", "nice-20"],
    ["jobs", "idle job"],
    ["traffic", "peak"],
  ].map(([address, proof]) => ({ address, proof, clicks: [], reloads: [] }));
  for (const [times, load] of [
    ["clicks", click],
    ["reloads", (page, to) => navigate(page, to).then(() => reload(page))],
  ]) {
    for (const p of Array(rounds).fill(pages).flat()) {
      p[times].push(await load(page, p.address));
      if (!(await page.evaluate(text => document.body.textContent.includes(text), p.proof))) {
        throw new Error(`${p.address} lacks "${p.proof}"`);
      }
    }
  }
  console.log(`Median (min to max) of ${rounds}, in ms; load average ${loadavg()[0].toFixed(1)}\n`);
  console.log("| page | click | reload |\n|---|---|---|");
  for (const p of pages)
    console.log(`| ${p.address.replace(/\?id.*/, "")} | ${summarize(p.clicks)} | ${summarize(p.reloads)} |`);
  console.log(
    `\nThe planner, for one more node: ${Math.round(await click(page, "layout?if&zone=nice&size=4T"))} ms`,
  );
});
await browser.close();

function summarize(times) {
  const sorted = times.map(Math.round).sort((a, b) => a - b),
    median = sorted[rounds >> 1];
  if (median >= limit) process.exitCode = 1;
  return `${median} (${sorted[0]} to ${sorted.at(-1)})${median >= limit ? " TOO SLOW" : ""}`;
}
