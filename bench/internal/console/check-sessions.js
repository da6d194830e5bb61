// Tests signing out of one browser and of all, and the end of an operator's rights.

import assert from "node:assert/strict";
import { open, phone as phoneOptions, press } from "./browser.js";
import { password } from "./member.js";
import { checkScreen, expectText, followLink, visitPage } from "./screens.js";

async function signIn(page) {
  await page.getByLabel("User name").fill("olga");
  await page.getByLabel("Password", { exact: true }).fill(password);
  await page.keyboard.press("Enter");
  await page.locator("header nav:not([hidden])").waitFor({ state: "attached" });
  return page;
}

// copySession returns a function that reports the status that a thief gets with the page's current session.
async function copySession(page) {
  const headers = { Authorization: "Bearer " + (await page.evaluate(() => JSON.parse(localStorage.session).secret)) };
  return async () => (await fetch(new URL("/v1/my/account", page.url()), { headers })).status;
}

// checkScopeExpiry imitates the node's refusal, because a real one takes 12 hours.
async function checkScopeExpiry(page) {
  await page.route("**/v1/identities*", route => route.fulfill({ status: 403, json: { code: "scope_expired" } }));
  await followLink(page, "People");
  await expectText(page, "rights end after 12 hours");
  await expectText(page, "Scope: expired");
  const menu = await page.locator("header nav a:visible").allInnerTexts();
  assert.deepEqual(menu, ["Files", "Connect an app", "Links", "My account"]);
  await checkScreen(page, "scope-expired");
  await page.unrouteAll();
  await press(page, "Sign out");
  await signIn(page);
  await visitPage(page, "People");
}

async function checkFailedSignOut(page) {
  await page.route("**/v1/my/session", route => route.abort(), { times: 1 });
  await press(page, "Sign out");
  await expectText(page, "could not be ended");
  await expectText(page, "With your account");
  await checkScreen(page, "sign-out-failed");
  await signIn(page);
}

// signOutEverywhere ends all sessions from one page, and verifies that the other page has lost its session too.
async function signOutEverywhere(page, other) {
  await visitPage(page, "My account");
  await checkScreen(page, "account-sessions");
  await press(page, "Sign out everywhere");
  await checkScreen(page, "sign-out-everywhere");
  await press(page.getByRole("dialog"), "Sign out everywhere");
  await expectText(page, "With your account");
  await other.reload();
  await expectText(other, "With your account");
}

export async function checkSessions({ child, granary }) {
  granary("group", "create", "operators", "--scope=admin");
  granary("user", "create", "olga", "--group=operators");
  granary("place", "create", "user/olga");
  const laptop = await open(granary("user", "invite", "olga").match(/http\S+/)[0]);
  await laptop.getByLabel("New password").fill(password);
  await press(laptop, "Set password");
  await visitPage(laptop, "My account");

  const phone = await signIn(await open(new URL(laptop.url()).origin, phoneOptions)),
    stolen = await copySession(phone);
  assert.equal(await stolen(), 200);
  await press(phone, "Menu");
  await press(phone, "Sign out");
  await expectText(phone, "With your account");
  assert.equal(await stolen(), 401);
  await laptop.reload();
  await expectText(laptop, "You are signed in as olga");

  await checkScopeExpiry(laptop);
  const unended = await copySession(laptop);
  await checkFailedSignOut(laptop);
  assert.equal(await unended(), 200);

  await signIn(phone);
  await press(phone, "Menu");
  await signOutEverywhere(phone, laptop);
  assert.equal(await unended(), 401);
  await signOutEverywhere(await signIn(laptop), await signIn(phone));
  for (const page of [laptop, phone]) await page.close();
  child.kill();
}
