// The operator's view of users, groups, roles, OpenID providers and share links.

import { callAPI, get, hasScope, path } from "./api.js";
import { inviteUser, signInBadge } from "./invite.js";
import { principalLink } from "./keys.js";
import { lifetimeSection } from "./link-limits.js";
import { describeLink, revokeLink } from "./links.js";
import { editMemberships } from "./membership.js";
import { createGroup, createUser, editPlace } from "./places.js";
import {
  badge,
  button,
  command,
  dialog,
  formDialog,
  h,
  pageHeader,
  pager,
  searchForm,
  section,
  table,
  tabs,
  timeLabel,
} from "./ui.js";

const pageSize = 25;
const views = new Map([
  ["user", "Users"],
  ["group", "Groups"],
  ["role", "Roles"],
  ["link", "Share links"],
]);

export default async function ({ kind, text = "", from }) {
  if (!views.has(kind)) kind = "user";
  const [all, providers] = await Promise.all([
    get(kind === "link" ? "share-links" : path`identities?kind=${kind}`),
    get("providers"),
  ]);
  const found = all.filter(e => `${e.id} ${e.owner ?? ""} ${e.owner_name ?? ""} ${e.bucket ?? ""}`.includes(text)),
    first = Number(from) || 0,
    next = first + pageSize;
  return [
    pageHeader(
      "People",
      command`granary ${kind === "link" ? "share" : kind} list`,
      kind === "user" && hasScope("keys") && button("New user", createUser, "primary"),
      kind === "group" && hasScope("keys") && button("New group", createGroup, "primary"),
    ),
    tabs("People", ...[...views].map(([k, label]) => [label, path`#people?kind=${k}`, k === kind])),
    h(
      "section",
      searchForm("Filter by name", text, text => path`#people?kind=${kind}&text=${text.trim()}`),
      (kind === "link" ? linkTable : identityTable)(found.slice(first, next), kind),
      pager(path`#people?kind=${kind}&text=${text}`, from, next < found.length && next),
    ),
    kind === "link" && (await lifetimeSection()),
    section(
      "OpenID providers",
      command`granary provider list`,
      table(
        ["Name", "Issuer", "Used for"],
        providers.map(p => [
          p.name,
          h("code", p.issuer),
          [p.client_id && "sign-in", p.audience && "roles"].filter(Boolean).join(", "),
        ]),
        "No providers. For single sign-on, add one with granary provider add.",
      ),
    ),
  ];
}

const nameOf = i => i.id.split("/")[1];

// displayID returns the name of a user, or the kind and name of a role or an access key.
const displayID = (id, keyName) =>
  id.includes("/") ? id.replace("user/", "").replace("/", " ") : "key " + (keyName ?? id);

const identityTable = (list, kind) =>
  table(
    ["Name", kind === "group" ? "Scope" : "Groups", "Status", ...(kind === "user" ? ["Last sign-in"] : []), ""],
    list.map(i => [
      button(nameOf(i), () => showIdentity(i, kind), "link"),
      kind === "group" ? i.scope : [...new Set([...(i.groups ?? []), ...(i.claimed_groups ?? [])])].join(", "),
      i.disabled ? badge("warn", "disabled") : kind === "user" ? signInBadge(i) : badge("good", "enabled"),
      ...(kind === "user" ? [i.signed_in ? timeLabel(i.signed_in) : "never"] : []),
      hasScope("keys") &&
        h(
          "div.row",
          kind === "user" && !i.disabled && button(i.password ? "Reset" : "Invite", () => inviteUser(i), "link"),
          kind !== "role" && button(kind === "user" ? "Groups" : "Members", () => editMemberships(i.id), "link"),
          kind !== "role" && button("Place", () => editPlace(i.id), "link"),
          kind !== "group" && button("End sessions", () => endSessions(i, kind), "link"),
          kind === "user" && button(i.disabled ? "Enable" : "Disable", () => toggleUser(i), "link"),
        ),
    ]),
    `No ${kind}s. Create one with granary ${kind} create.`,
  );

const linkTable = list =>
  table(
    ["File or folder", "Access", "Expires", "Owner", ""],
    list.map(l => [
      ...describeLink(l),
      displayID(l.owner, l.owner_name),
      hasScope("keys") && h("div.row", button("Revoke", () => revokeLink(l, "share-links"), "link")),
    ]),
    "No share links.",
  );

// The server names a link after its folder.
const describeChild = (id, name) => (name?.startsWith("link to ") ? name : principalLink(id, name));

async function showIdentity({ id }, kind) {
  const i = await get(path`identities/${id}`),
    list = (heading, items) => items?.length && [h("h3", heading), h("ul", items.map(item => h("li", item)))],
    describeRule = r => `${r.provider}: ${Object.entries(r.claims).map(claim => claim.join("=")).join(", ")}`;
  dialog(nameOf(i), [
    list("Trust rules", i.trust?.map(r => (r.key ? displayID(r.key, i.names?.[r.key]) : describeRule(r)))),
    list("Members", i.members?.map(id => displayID(id, i.names?.[id]))),
    list("Access keys and share links", i.keys?.map(id => describeChild(id, i.names?.[id]))),
    list("Admin tokens", i.tokens),
    h("h3", "Policy"),
    i.policy ? h("pre", { tabindex: 0 }, JSON.stringify(JSON.parse(i.policy), null, 2)) : h("p", "None of its own."),
    command`granary ${kind} info ${nameOf(i)}`,
  ]);
}

function toggleUser(user) {
  const verb = user.disabled ? "Enable" : "Disable",
    effect = user.disabled
      ? "They can sign in again, and their access keys and share links work again."
      : "Their sessions, access keys and share links stop working within 10 seconds.";
  formDialog(`${verb} ${nameOf(user)}?`, h("p", effect), {
    submitLabel: verb,
    kind: user.disabled ? "primary" : "danger",
    cliCommand: () => command`granary user ${verb.toLowerCase()} ${nameOf(user)}`,
    run: () => callAPI("POST", path`identities/${user.id}`, { disabled: !user.disabled }),
  });
}

const endSessionsEffect = "This includes all temporary credentials. New sessions can still be started.";

const endSessions = (i, kind) =>
  formDialog(`End the sessions of ${nameOf(i)}?`, h("p", endSessionsEffect), {
    submitLabel: "End sessions",
    kind: "danger",
    cliCommand: () => command`granary ${kind} sign-out ${nameOf(i)}`,
    run: () => callAPI("POST", path`identities/${i.id}/sign-out`),
  });
