// Tests single sign-on, a person's pages and share links against the OpenID provider of npm's oidc-provider.

import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { pathToFileURL } from "node:url";
import { drawn, folderAction, open, press } from "./browser.js";
import { bin, require } from "./processes.js";
import { checkScreen, expectText, followLink, visitPage } from "./screens.js";

const homePolicy = {
  Version: "2012-10-17",
  Statement: [
    { Effect: "Allow", Action: "s3:*Object", Resource: "arn:aws:s3:::home/${aws:username}/*" },
    {
      Effect: "Allow",
      Action: "s3:ListBucket",
      Resource: "arn:aws:s3:::home",
      Condition: { StringLike: { "s3:prefix": "${aws:username}/*" } },
    },
  ],
};

// startProvider runs a provider that accepts every name with any password. Everybody but eve is in the group family.
async function startProvider(redirectURL) {
  const { default: Provider } = await import(pathToFileURL(require.resolve("oidc-provider")));
  const server = createServer().listen(0, "127.0.0.1").unref();
  await once(server, "listening");
  const issuer = "http://localhost:" + server.address().port;
  const provider = new Provider(issuer, {
    clients: [{ client_id: "console", client_secret: "a secret/+&", redirect_uris: [redirectURL] }],
    claims: { profile: ["preferred_username"], email: ["email"], groups: ["groups"] },
    pkce: { required: () => true },
    findAccount: (_, name) => ({
      accountId: name,
      claims: () => ({ sub: name, preferred_username: name, groups: name === "eve" ? [] : ["family"] }),
    }),
  });
  server.on("request", provider.callback());
  return issuer;
}

async function signIn(origin, name) {
  const page = await open(origin);
  await page.route(/fonts\.googleapis/, route => route.abort()); // the provider's pages use a web font
  if (name === "eve") await checkScreen(page, "sign-in-with-provider");
  await press(page, "Sign in with home");
  await page.locator("[name=login]").fill(name);
  await page.locator("[name=password]").fill("any");
  await press(page, "Sign-in");
  await press(page, "Continue");
  await page.waitForURL(origin + "/");
  await drawn(page);
  return page;
}

const chooseFile = (page, name, text) =>
  page.locator("[type=file]").setInputFiles({ name, mimeType: "text/plain", buffer: Buffer.from(text) });

// takeSecret returns the text of the dialog that shows a secret, and closes it.
async function takeSecret(page) {
  const text = await page.locator("dialog pre").innerText();
  await press(page, "Close");
  return text;
}

async function shareFolder(page, access, password = "") {
  await folderAction(page, "Share this folder");
  await page.getByLabel("Anyone with the link can").selectOption(access);
  await page.getByLabel("Password (optional)").fill(password);
  if (password) await checkScreen(page, "new-link");
  await press(page, "Create link");
  const url = await takeSecret(page),
    guest = await page.context().browser().newPage();
  guest.on("pageerror", assert.fail);
  await guest.goto(url);
  if (password) {
    await guest.getByLabel("Password").fill(password);
    await press(guest, "Open");
  }
  await expectText(guest, "This link is valid until");
  return guest;
}

async function checkShareLinks(anna) {
  const inbox = await shareFolder(anna, "upload", "open sesame"),
    name = "<b>photo ü+%41.txt"; // a guest's file name must stay text
  await chooseFile(inbox, name, "From a guest");
  await expectText(inbox, "Uploaded 1 of 1 file");
  await checkScreen(inbox, "share-upload");
  await inbox.close();
  const guest = await shareFolder(anna, "read");
  await expectText(guest, "diary.txt");
  await checkScreen(guest, "share-read");
  const [download] = await Promise.all([guest.waitForEvent("download"), press(guest, name)]);
  assert.equal(readFileSync(await download.path(), "utf8"), "From a guest");
  await visitPage(anna, "Links");
  await checkScreen(anna, "my-links");
  return guest;
}

// createKey creates an access key, and returns a function that reports the status of a GET that is signed with it.
async function createKey(anna) {
  await visitPage(anna, "Connect an app");
  await press(anna, "New key");
  await anna.getByLabel("Name").fill("phone");
  await press(anna, "Create");
  await anna.getByText("Another app", { exact: true }).click();
  const [endpoint, region, id, secret] = await anna.locator("details[open] pre").allInnerTexts();
  await press(anna, "Close");
  await anna.getByRole("row", { name: /^phone/ }).waitFor();
  await checkScreen(anna, "my-keys");
  const options = ["-so/dev/null", "-w%{http_code}", "-Hx-amz-content-sha256: UNSIGNED-PAYLOAD", `-u${id}:${secret}`];
  return key => String(execFileSync("curl", [...options, "--aws-sigv4", `aws:amz:${region}:s3`, endpoint + key]));
}

export async function checkPeople({ child, folder, granary, link }) {
  const origin = new URL(link).origin,
    issuer = await startProvider(origin + "/");
  writeFileSync(folder + "/home.json", JSON.stringify(homePolicy));
  granary("key", "create", "owner");
  granary("bucket", "create", "home", "--owner=owner");
  // This command contacts the provider, so it must not block the event loop.
  const addProvider = ["provider", "add", "home", issuer, "--client-id=console", `--data=${folder}/data`];
  assert.ifError(await new Promise(done => execFile(bin + "granary", addProvider, done).stdin.end("a secret/+&\n")));
  granary("group", "create", "family");
  granary("policy", "set", "group/family", folder + "/home.json");
  granary("trust", "add", "group/family", "--provider=home", "--claim=groups=family");

  const eve = await signIn(origin, "eve");
  await expectText(eve, "matches the trust rule of no group");
  await eve.goto(origin + "/?code=abc&state=def");
  await expectText(eve, "not started in this tab");
  await eve.close();

  const anna = await signIn(origin, "anna");
  const menu = await anna.locator("header nav a:visible").allInnerTexts();
  assert.deepEqual(menu, ["Files", "Connect an app", "Links", "My account"]);
  await chooseFile(anna, "diary.txt", "Dear diary");
  await anna.getByRole("button", { name: "diary.txt", exact: true }).waitFor();
  await checkScreen(anna, "my-files");
  const ben = await signIn(origin, "ben");
  await ben.goto(origin + "/#files?name=home&prefix=anna/");
  await expectText(ben, "You do not have the permission");
  await press(ben, "Sign out");
  await expectText(ben, "With your account");
  await ben.close();

  const guest = await checkShareLinks(anna),
    getWithKey = await createKey(anna);
  assert.deepEqual([getWithKey("/home/anna/diary.txt"), getWithKey("/home/ben/diary.txt")], ["200", "403"]);
  const operator = await open(link);
  await visitPage(operator, "People");
  await operator.getByRole("row", { name: /anna.*family/ }).waitFor();
  await press(operator, "New user");
  await operator.getByLabel("Name", { exact: true }).fill("carl");
  await operator.getByRole("combobox").selectOption("family");
  await expectText(operator, "granary user create carl --group=family");
  await checkScreen(operator, "new-user");
  await operator.getByLabel("Create an invitation").uncheck();
  await press(operator, "Create");
  await operator.getByRole("row", { name: /carl.*family.*never/ }).waitFor();
  await checkScreen(operator, "people");
  await press(operator, "anna");
  await expectText(operator, "link to home/anna/");
  await expectText(operator, "phone");
  await press(operator, "Close");
  await followLink(operator, "Share links");
  await operator.getByRole("cell", { name: "anna", exact: true }).first().waitFor();
  await operator.close();

  granary("user", "disable", "anna");
  assert.equal(getWithKey("/home/anna/diary.txt"), "403");
  await guest.reload();
  await expectText(guest, "was revoked");
  await followLink(anna, "Files");
  await expectText(anna, "With your account");
  for (const page of [anna, guest]) await page.close();
  child.kill();
}
