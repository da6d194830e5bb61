// The account of the person who has signed in.

import { callAPI, get, signOutEverywhere, storeSession } from "./api.js";
import { passkeySection } from "./passkeys.js";
import { actionForm, newPasswordField, passwordField } from "./password-form.js";
import { button, formDialog, h, pageHeader, refresh, showStatus } from "./ui.js";

export default async function () {
  const account = await get("my/account"),
    name = account.user.replace("user/", "");
  return [
    pageHeader("My account", h("small", `You are signed in as ${name}.`)),
    account.password
      ? passwordCard(name)
      : h("p.card.narrow", "You sign in through another service. Change your password there."),
    account.password && (await passkeySection()),
    sessionsCard(),
  ];
}

const sessionsCard = () =>
  h(
    "div.card.narrow.account",
    h("h2", "Your devices"),
    h("p", "If you have lost a device, or left one signed in, sign out on all of them."),
    button("Sign out everywhere", confirmSignOut),
  );

const confirmSignOut = () =>
  formDialog(
    "Sign out everywhere?",
    h("p", "This signs you out on all devices, including this one. Your apps, links and passkeys keep working."),
    { submitLabel: "Sign out everywhere", kind: "danger", run: signOutEverywhere },
  );

const passwordCard = name =>
  h(
    "div.card.narrow.account",
    h("h2", "Change your password"),
    h("p", "This signs you out on your other devices. Your apps, links and passkeys keep working."),
    actionForm(
      "Change password",
      changePassword,
      h("input", { hidden: true, value: name, autocomplete: "username" }), // for password managers
      passwordField("Current password", "current", { autocomplete: "current-password" }),
      newPasswordField(),
    ),
  );

async function changePassword({ current, password }) {
  storeSession(await callAPI("POST", "my/password", { current, new: password }));
  refresh();
  showStatus("Your password has been changed.");
}
