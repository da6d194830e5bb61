// Tests the built-in sign-in: an invitation, a change of the password, and a reset.

import assert from "node:assert/strict";
import { open, press } from "./browser.js";
import { checkScreen, expectText, followLink, visitPage } from "./screens.js";

async function takeInvitation(operator) {
  const url = await operator.locator("dialog pre").innerText();
  await press(operator, "Close");
  return url;
}

async function signIn(page, name, password) {
  await page.getByLabel("User name").fill(name);
  await page.getByLabel("Password", { exact: true }).fill(password);
  await page.keyboard.press("Enter");
}

export async function checkSignIn({ child, granary, link }) {
  const operator = await open(link);
  await visitPage(operator, "People");
  await press(operator, "New user");
  await operator.getByLabel("Name", { exact: true }).fill("anna");
  await press(operator, "Create");
  await expectText(operator, "Invitation for anna");
  await checkScreen(operator, "invitation-link");
  const url = await takeInvitation(operator);

  const anna = await open(url);
  await expectText(anna, "Welcome");
  await anna.evaluate(() => {
    Object.defineProperty(window, "isSecureContext", { value: false });
    location.hash += "&unencrypted";
  });
  await expectText(anna, "not encrypted");
  await anna.reload();
  await expectText(anna, "Welcome");

  // The response to the first attempt is lost.
  await checkScreen(anna, "invitation");
  await anna.route("**/invitation/accept", route => route.fetch().then(() => route.abort()), { times: 1 });
  await anna.getByLabel("New password").fill("the first password");
  await press(anna, "Set password");
  await expectText(anna, "not responding");
  await press(anna, "Set password");
  await visitPage(anna, "My account");

  await anna.getByLabel("Current password").fill("the first password");
  await anna.getByLabel("New password").fill("the second password");
  await press(anna, "Change password");
  await expectText(anna, "has been changed");
  await checkScreen(anna, "my-account");
  await press(anna, "Sign out");
  await expectText(anna, "With your account");

  await anna.goto(url);
  await expectText(anna, "already been used");
  await followLink(anna, "Sign in");
  await signIn(anna, "anna", "the first password");
  await expectText(anna, "password is wrong");
  await checkScreen(anna, "wrong-password");
  const [request] = await Promise.all([
    anna.waitForRequest("**/login/password"),
    signIn(anna, "Anna ", "the second password"),
  ]);
  assert.ok(request.postDataJSON().device);
  await visitPage(anna, "My account");

  granary("key", "create", "phone", "--user=anna");
  await operator.reload();
  await press(operator, "Reset");
  await operator.getByLabel("Also revoke").check();
  await checkScreen(operator, "reset-account");
  await press(operator, "Reset account");
  assert.notEqual(await takeInvitation(operator), url);
  assert.doesNotMatch(granary("key", "list"), /phone/);
  await anna.reload();
  await expectText(anna, "With your account");
  for (const page of [anna, operator]) await page.close();
  child.kill();
}
