// The operator's dialogs for inviting a person, and for resetting an account.

import { callAPI, path } from "./api.js";
import { badge, capitalize, checkbox, command, copyDialog, dialog, formatTime, formDialog, h } from "./ui.js";

// signInBadge describes how an enabled user signs in.
export function signInBadge(user) {
  if (user.trust) return badge("good", "single sign-on");
  if (user.password) return badge("good", "has a password");
  if (!user.invited_until) return badge("plain", "not invited");
  return new Date(user.invited_until) > new Date() ? badge("plain", "invited") : badge("warn", "invitation expired");
}

// showInvitation creates an invitation, and shows its link.
async function showInvitation(name, options = {}) {
  const { url, expires } = await callAPI("POST", path`identities/${"user/" + name}/invitation`, options);
  copyDialog(
    "Invitation for " + name,
    `Send this link to ${name} only: whoever opens it first chooses the password. ` +
      `It works once, until ${formatTime(expires)}, and is not shown again.`,
    url,
    /^(localhost|127\.[\d.]+)$/.test(new URL(url).hostname) &&
      h("small", "It opens only on this computer. For others, set up HTTPS and admin.members_url."),
  );
}

// inviteNewUser reports a failure in a dialog of its own, because submitting "New user" again would not help.
export const inviteNewUser = name =>
  showInvitation(name).catch(error =>
    dialog(`${name} was created, but not invited`, [
      error.message.split("\n").map(line => h("p", capitalize(line))),
      h("p", "To try again, choose Invite in the list of users."),
    ]),
  );

export function inviteUser(user) {
  const name = user.id.replace("user/", ""),
    usesProvider = user.trust || user.claimed_groups;
  const effect = user.password
    ? `This removes the password and passkeys of ${name}, and signs them out everywhere. Their files are kept.`
    : "Earlier invitations and sessions stop working.";
  formDialog(
    user.password ? `Reset the account of ${name}?` : `Invite ${name}`,
    [
      h("p", `${effect} You get a link with which ${name} chooses a password.`),
      usesProvider &&
        checkbox("End their single sign-on, and remove the groups that came from it", "replace", { required: true }),
      checkbox("Also revoke their keys, share links and admin tokens", "revoke"),
      h("small", "Choose this if a device was lost, or somebody else knew the password. It takes 10 seconds."),
    ],
    {
      submitLabel: user.password ? "Reset account" : "Create invitation",
      kind: user.password || usesProvider ? "danger" : "primary",
      cliCommand: v => command`granary user invite ${[name, v.revoke && "--revoke", v.replace && "--replace-openid"]}`,
      run: v => showInvitation(name, { revoke: Boolean(v.revoke), replace_openid: Boolean(v.replace) }),
    },
  );
}
