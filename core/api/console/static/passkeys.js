// Passkeys: the button of the sign-in page, and the list on the account page.

import { callAPI, get, path, storeSession } from "./api.js";
import { passwordField } from "./password-form.js";
import { button, field, formDialog, h, link, refresh, section, showStatus, table, timeLabel } from "./ui.js";

const toBase64 = buffer => btoa(String.fromCharCode(...new Uint8Array(buffer)));
const fromBase64 = text => Uint8Array.from(atob(text), c => c.charCodeAt(0));

// findObstacle explains why this page cannot use passkeys. It returns null if it can.
function findObstacle({ passkey_url }) {
  if (!passkey_url) return "Passkeys are not set up here. They need an https:// address with a name.";
  if (passkey_url !== location.origin) return ["To add a passkey, sign in at ", link(passkey_url, passkey_url), "."];
  return window.PublicKeyCredential ? null : "This browser does not support passkeys.";
}

// Browsers word these errors for developers. For privacy, they use NotAllowedError for most causes.
const deviceErrors = {
  NotAllowedError: "The device did not confirm a passkey. Try again, or keep using your password.",
  InvalidStateError: "This device already has a passkey for your account.",
  ConstraintError: "This device needs a screen lock or PIN before it can store a passkey.",
};

// askDevice calls a method of navigator.credentials with a challenge from the node.
async function askDevice(method, { challenge, valid_seconds }, options) {
  const publicKey = { challenge: fromBase64(challenge), timeout: valid_seconds * 1000, ...options };
  try {
    return await navigator.credentials[method]({ publicKey });
  } catch (cause) {
    throw new Error(deviceErrors[cause.name] ?? cause.message, { cause });
  }
}

async function signInWithPasskey() {
  const start = await callAPI("POST", "login/passkey/start", undefined, "");
  const { rawId, response } = await askDevice("get", start, { rpId: start.host, userVerification: "required" });
  const assertion = {
    challenge: start.challenge,
    credential_id: toBase64(rawId),
    user_handle: toBase64(response.userHandle),
    client_data: toBase64(response.clientDataJSON),
    authenticator_data: toBase64(response.authenticatorData),
    signature: toBase64(response.signature),
  };
  storeSession(await callAPI("POST", "login/passkey", assertion, ""));
  refresh();
}

async function registerPasskey({ label, password }) {
  const start = await callAPI("POST", "my/passkeys/start", { name: label, password });
  const { response } = await askDevice("create", start, {
    rp: { id: start.host, name: "granary" },
    user: { id: fromBase64(start.user_handle), name: start.user_name, displayName: start.user_name },
    pubKeyCredParams: start.algorithms.map(alg => ({ type: "public-key", alg })),
    excludeCredentials: (start.exclude ?? []).map(id => ({ type: "public-key", id: fromBase64(id) })),
    authenticatorSelection: { residentKey: "required", requireResidentKey: true, userVerification: "required" },
  });
  await callAPI("POST", "my/passkeys", {
    name: label,
    challenge: start.challenge,
    client_data: toBase64(response.clientDataJSON),
    attestation_object: toBase64(response.attestationObject),
  });
  showStatus("The passkey was added.");
}

// passkeyButton returns the sign-in button, or null if passkeys do not work here. options is the response to
// GET /v1/login.
export const passkeyButton = options =>
  findObstacle(options) ? null : button("Sign in with a passkey", signInWithPasskey);

// passkeySection lists the person's passkeys. They can be removed even where they do not work.
export async function passkeySection() {
  const [options, passkeys] = await Promise.all([get("login"), get("my/passkeys")]);
  if (!options.passkey_url && !passkeys.length) return null;
  const obstacle = findObstacle(options);
  return section(
    "Passkeys",
    !obstacle && button("Add a passkey", openAddDialog),
    h("p", obstacle ?? "With a passkey, you sign in by fingerprint, face or screen lock. Your password still works."),
    table(
      ["Name", "Works at", "Added", ""],
      passkeys.map(p => [
        p.name,
        p.host,
        timeLabel(p.created),
        h("div.row", button("Remove", () => openRemoveDialog(p), "link")),
      ]),
      "You have no passkeys.",
    ),
  );
}

// The password comes first, because password managers take a text field before it for the user name.
const openAddDialog = () =>
  formDialog(
    "Add a passkey",
    h(
      "div.stack.account",
      passwordField("Your password", "password", { autocomplete: "current-password" }),
      field("Name of this device", "label", { placeholder: "My phone", maxlength: 64 }),
      h("small", "Anyone who can unlock this device will be able to sign in as you."),
    ),
    { submitLabel: "Continue", run: registerPasskey },
  );

const openRemoveDialog = passkey =>
  formDialog(
    `Remove the passkey ${passkey.name}?`,
    h("p", "Devices that used it may be signed out. If you have lost one, also choose Sign out everywhere."),
    { submitLabel: "Remove", kind: "danger", run: () => callAPI("DELETE", path`my/passkeys/${passkey.id}`) },
  );
