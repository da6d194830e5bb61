// The pages that need no session: the sign-in form, and the acceptance of an invitation.

import { callAPI, get, signInWithPassword, signInWithToken, startProviderSignIn, storeSession } from "./api.js";
import { passkeyButton } from "./passkeys.js";
import { actionForm, newPasswordField, passwordField } from "./password-form.js";
import { button, capitalize, command, field, h, link, pageHeader, refresh } from "./ui.js";

export async function signInPage() {
  const options = await get("login").catch(() => ({}));
  return [
    pageHeader("Sign in"),
    h(
      "div.card.narrow.account",
      h("h2", "With your account"),
      options.provider && providerButton(options),
      passkeyButton(options),
      passwordForm(options),
    ),
    !options.members_only && h("details.narrow", h("summary", "For operators"), h("div.stack", operatorForms())),
  ];
}

// The provider returns only to the configured origin, which must be the one that holds the verifier.
const providerButton = ({ provider, console_url }) =>
  location.origin === console_url
    ? button("Sign in with " + provider, startProviderSignIn, "primary")
    : h("p", `To sign in with ${provider}, open `, link(console_url, console_url), ".");

function passwordForm({ http_passwords }) {
  // The node would refuse the password too, but only after it has crossed the network.
  if (!isSecureContext && !http_passwords) {
    return h("p", "This connection is not encrypted. To sign in with a password, open this page with https.");
  }
  return [
    actionForm(
      "Sign in",
      ({ name, password }) => signInWithPassword(name, password).then(refresh),
      field("User name", "name", { autocomplete: "username", spellcheck: "false", autocorrect: "off" }),
      passwordField("Password", "password", { autocomplete: "current-password" }),
    ),
    h("small", "Forgot your password? Ask the person who invited you for a new invitation."),
  ];
}

const operatorForms = () => [
  h(
    "div.card",
    h("h2", "With a link"),
    h("p", "Run this command on the node and open the link that it prints."),
    command`sudo granary console`,
  ),
  h(
    "div.card.account",
    h("h2", "With a token"),
    actionForm(
      "Use token",
      ({ token }) => signInWithToken(token.trim()).then(refresh),
      field("Token", "token", { type: "password" }),
      command`granary token create phone --scope read --expires 90d`,
    ),
  ),
];

// invitationPage leaves the token in the URL until it is used, so that the page can be reloaded, or moved from a
// messenger's built-in browser to the real one.
export async function invitationPage(token) {
  let name;
  try {
    // The node would refuse the token too, but it would have crossed the network and still be valid.
    if (!isSecureContext && !(await get("login")).http_passwords) {
      throw new Error("This connection is not encrypted. To accept the invitation, open this page with https.");
    }
    name = (await callAPI("POST", "invitation/check", { token }, "")).user.replace("user/", "");
  } catch (error) {
    const isFinal = [403, 409].includes(error.status);
    return [
      pageHeader("Invitation"),
      h(
        "div.card.narrow",
        error.message.split("\n").map(line => h("p", capitalize(line).replace(/\.?$/, "."))),
        h("p", isFinal ? link("#files", "Sign in") : button("Try again", refresh)),
      ),
    ];
  }
  return [
    pageHeader("Welcome, " + name),
    h(
      "div.card.narrow.account",
      h("p", "Choose a password. From now on, you sign in here with your user name and this password."),
      actionForm(
        "Set password",
        ({ password }) => acceptInvitation(token, name, password),
        field("User name", "name", { value: name, readonly: true, autocomplete: "username" }),
        newPasswordField(),
      ),
    ),
  ];
}

async function acceptInvitation(token, name, password) {
  try {
    storeSession(await callAPI("POST", "invitation/accept", { token, password }, ""));
  } catch (error) {
    if (error.code !== "invitation_used") throw error;
    // An earlier attempt may have set this password, although its response was lost.
    await signInWithPassword(name, password).catch(() => Promise.reject(error));
  }
  location.replace("#files");
}
