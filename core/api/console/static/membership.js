// @ts-check
// The dialogs that add people to groups, and remove them.

import { callAPI, get, path } from "./api.js";
import { checkbox, command, formDialog, h } from "./ui.js";

/** @typedef {{id: string, groups?: string[]}} Identity */

/** @type {(identity: Identity) => string} */
const nameOf = identity => identity.id.split("/")[1];

/**
 * editMemberships offers the groups of a user, or the members of a group. It saves only the boxes that were changed.
 * @param {string} id
 */
export async function editMemberships(id) {
  /** @type {Identity[][]} */
  const [users, groups] = await Promise.all([get("identities?kind=user"), get("identities?kind=group")]);
  const isUser = id.startsWith("user/"),
    own = (isUser ? users : groups).find(identity => identity.id === id);
  if (!own) throw new Error(`The ${id.replace("/", " ")} no longer exists.`);

  const choices = (isUser ? groups : users).map(other => {
    const [user, group] = isUser ? [own, other] : [other, own];
    return { other, user, group: nameOf(group), isMember: user.groups?.includes(nameOf(group)) ?? false };
  });
  /** @type {(values: Record<string, string>) => typeof choices} */
  const listChanges = values => choices.filter(c => c.isMember !== Boolean(values[c.other.id]));

  formDialog(
    `${isUser ? "Groups" : "Members"} of ${nameOf(own)}`,
    [
      choices.map(c => checkbox(nameOf(c.other), c.other.id, { checked: c.isMember })),
      !choices.length && h("p", `There are no ${isUser ? "groups" : "users"} yet.`),
      h("small", "The members of a group have its permissions, and can use its files."),
    ],
    {
      submitLabel: "Save",
      cliCommand: (/** @type {Record<string, string>} */ values) =>
        listChanges(values).map(({ isMember, group, user }) =>
          isMember ? command`granary group remove ${[group, user.id]}` : command`granary group add ${[group, user.id]}`,
        ),
      async run(/** @type {Record<string, string>} */ values) {
        for (const c of listChanges(values)) {
          const change = c.isMember ? { remove_groups: [c.group] } : { add_groups: [c.group] };
          await callAPI("POST", path`identities/${c.user.id}`, change);
          c.isMember = !c.isMember;
        }
      },
    },
  );
}
