// Tests passkeys over HTTPS, with Chromium's virtual authenticator. It needs openssl and the IPv6 loopback address.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { open, press } from "./browser.js";
import { checkScreen, expectText, visitPage } from "./screens.js";

const password = "a walnut tree";

// startSecureNode listens at [::1], for which the node uses the name localhost. Any other name would have to be
// configured together with the port, before that is known.
async function startSecureNode(startNode) {
  const folder = mkdtempSync(tmpdir() + "/console-tls-"),
    [cert, key] = [folder + "/cert.pem", folder + "/key.pem"];
  process.on("exit", () => rmSync(folder, { recursive: true }));
  const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost";
  execFileSync("openssl", [...request.split(" "), "-out", cert, "-keyout", key], { stdio: "pipe" });
  const settings = { GRANARY_ADMIN_LISTEN: "[::1]:0", GRANARY_ADMIN_TLS_CERT: cert, GRANARY_ADMIN_TLS_KEY: key };
  Object.assign(process.env, settings);
  const forget = () => Object.keys(settings).forEach(name => delete process.env[name]);
  return startNode("attic", { loopback: true }).finally(forget);
}

// attachAuthenticator returns a function that decides whether the device recognizes its owner.
async function attachAuthenticator(page) {
  const devtools = await page.context().newCDPSession(page);
  await devtools.send("WebAuthn.enable");
  const device = await devtools.send("WebAuthn.addVirtualAuthenticator", {
    options: { protocol: "ctap2", transport: "internal", hasResidentKey: true, hasUserVerification: true },
  });
  return isUserVerified => devtools.send("WebAuthn.setUserVerified", { ...device, isUserVerified });
}

async function submitPasskey(page, password) {
  await page.getByLabel("Your password").fill(password);
  await page.getByLabel("Name of this device").fill("Anna's phone");
  await page.keyboard.press("Enter");
}

export async function checkPasskeys(startNode) {
  const { child, granary } = await startSecureNode(startNode);
  granary("user", "create", "anna");
  const page = await open(JSON.parse(granary("user", "invite", "anna", "--json")).url, { ignoreHTTPSErrors: true }),
    setVerified = await attachAuthenticator(page);
  await setVerified(true);
  await page.getByLabel("New password").fill(password);
  await press(page, "Set password");
  await visitPage(page, "My account");

  await press(page, "Add a passkey");
  await submitPasskey(page, "a wrong guess");
  await expectText(page, /wrong/i);
  await checkScreen(page, "add-passkey");
  await submitPasskey(page, password);
  await page.getByRole("row", { name: /Anna's phone.*localhost/ }).waitFor();
  await checkScreen(page, "passkeys");
  await press(page, "Add a passkey");
  await submitPasskey(page, password);
  await expectText(page, "already has a passkey");
  await press(page, "Cancel");

  await press(page, "Sign out");
  const [request] = await Promise.all([page.waitForRequest("**/login/passkey"), press(page, "Sign in with a passkey")]);
  await visitPage(page, "My account");
  const resend = body => fetch("/v1/login/passkey", { method: "POST", body }).then(response => response.json());
  assert.equal((await page.evaluate(resend, request.postData())).code, "invalid_challenge");

  await press(page, "Remove");
  await press(page.getByRole("dialog"), "Remove");
  await expectText(page, "With your account"); // the session began with that passkey
  await press(page, "Sign in with a passkey");
  await expectText(page, "has been removed");
  await setVerified(false);
  await press(page, "Sign in with a passkey");
  await expectText(page, "did not confirm");
  await checkScreen(page, "sign-in-with-passkey");
  await page.close();
  child.kill();
}
