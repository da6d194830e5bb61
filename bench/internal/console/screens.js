// Checks and navigation that all tests of the console share.

import assert from "node:assert/strict";
import { drawn } from "./browser.js";
import { bin, require } from "./processes.js";

export let screens = 0;

// otherDateFormat matches dates such as Jan 31, 2026 and 31/01/2026. The console writes 2026-01-31.
const otherDateFormat = /\b(Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)\w* (\d+, )?20\d\d|\b\d\d?\/\d\d?\/20\d\d/;

// checkScreen saves screenshots in three widths and two color schemes, and checks each for accessibility and
// overflow. QUICK=1 skips this, to test only the behavior and the format of dates.
export async function checkScreen(page, name) {
  assert.doesNotMatch(await page.locator("body").innerText(), otherDateFormat);

  // A check that runs at the width of a phone also runs at that of a desktop, which covers all views.
  if (process.env.QUICK || page.isPhone) return;
  if (!(await page.evaluate("Boolean(window.axe)"))) await page.evaluate(require("axe-core").source);
  const fullPage = !(await page.locator("dialog").count());
  for (const [width, colorScheme] of [
    [360, "light"],
    [768, "light"],
    [1280, "dark"],
    [1280, "light"],
  ]) {
    const view = `${name}-${width}-${colorScheme}`;
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    await page.screenshot({ path: `${bin}screenshots/${view}.png`, fullPage, caret: "initial" });
    const violations = await page.evaluate(async () => [
      ...(await axe.run({ preload: false, rules: { "target-size": { enabled: true } } })).violations.map(
        v => `${v.id}: ${v.nodes[0].html}: ${v.nodes[0].failureSummary}`,
      ),
      ...(document.documentElement.scrollWidth > innerWidth ? ["the page is wider than the window"] : []),
    ]);
    for (const violation of violations) console.log(`FAILED ${view}: ${violation}`);
    if (violations.length) process.exitCode = 1;
  }
  screens++;
}

export const expectText = (page, text) => page.getByText(text).first().waitFor();
export const followLink = (page, name) => page.getByRole("link", { name, exact: true }).click();

export async function visitPage(page, name) {
  await followLink(page, name);
  await page.getByRole("heading", { name, level: 1 }).waitFor();
  await drawn(page);
}
