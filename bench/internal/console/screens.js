// Checks and navigation that all tests of the console share.

import { drawn } from "./browser.js";
import { bin, require } from "./processes.js";

export let screens = 0;

// checkScreen saves screenshots in three widths and two color schemes, and checks each for accessibility and
// overflow. QUICK=1 skips this, to test only the behavior.
export async function checkScreen(page, name) {
  if (process.env.QUICK) return;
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
