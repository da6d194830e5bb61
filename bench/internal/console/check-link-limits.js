// Tests the maximum lifetime of share links, for the operator and for a person who shares a folder.

import assert from "node:assert/strict";
import { folderAction, open, press } from "./browser.js";
import { checkScreen, expectText, followLink, visitPage } from "./screens.js";

export async function checkLinkLimits({ child, granary, link }) {
  granary("user", "create", "anna");
  granary("place", "create", "user/anna");
  granary("share", "create", "anna", "--owner", "user/anna", "--expires", "300d");
  granary("bucket", "block-public", "anna", "--enable");
  const operator = await open(link);
  await visitPage(operator, "People");
  await followLink(operator, "Share links");
  await expectText(operator, "is not limited");
  await press(operator, "Change the limit");
  await operator.getByLabel("Days, or 0").fill("3");
  await press(operator, "Save");
  await expectText(operator, "at most 3 days");
  await expectText(operator, "Its bucket blocks public access");
  await checkScreen(operator, "link-limits");
  await operator.close();

  const anna = await open(granary("user", "invite", "anna").match(/http\S+/)[0]);
  await anna.getByLabel("New password").fill("a long password");
  await press(anna, "Set password");
  await folderAction(anna, "Share all files");
  await press(anna, "Create link");
  await expectText(anna, "blocks public access");
  assert.deepEqual(await anna.locator("[name=days] option").allTextContents(), ["1 day", "3 days"]);
  granary("bucket", "block-public", "anna", "--disable");
  await press(anna, "Create link");
  await expectText(anna, "Anyone with this link");
  await anna.close();
  child.kill();
}
