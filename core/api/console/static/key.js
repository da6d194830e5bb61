// The access key page: permissions, secret, rotation and revocation.

import { describeAccess, inactiveBadge } from "./access.js";
import { callAPI, get, hasScope, path } from "./api.js";
import { bucketLink, formatBucketSize } from "./buckets.js";
import { principalLink, showSecret } from "./keys.js";
import {
  badge,
  button,
  command,
  displayName,
  dropdown,
  flattenChildren,
  formDialog,
  formatTime,
  h,
  link,
  pageHeader,
  pager,
  section,
  table,
} from "./ui.js";

export default async function ({ id, from }) {
  const [keys, page] = await Promise.all([get("keys"), get(path`bucket-search?caller=${id}&cursor=${from}`)]);
  const key = keys.find(k => k.id === id);
  if (!key) throw Object.assign(new Error(`There is no access key ${id}`), { status: 404 });
  const subject = key.inactive_reason ? "If active, it" : "It";
  return [
    pageHeader(
      displayName(key),
      h("small", `${id} · created ${formatTime(key.created)}`),
      hasScope("keys") && [
        button("Show secret", () => get(path`keys/${id}/secret`).then(showSecret)),
        button("Rotate", () => get(path`keys/${id}`).then(rotateKey)),
        button("Revoke", () => get(path`keys/${id}`).then(revokeKey)),
      ],
    ),
    statusCard(key),
    section(
      "Bucket permissions",
      command`granary key info ${id}`,
      table(
        ["Bucket", "Permissions", "Size"],
        page.buckets.map(b => [
          bucketLink(b),
          h("div", b.caller_access?.map(a => describeAccess(subject, a)) ?? "None"),
          formatBucketSize(b),
        ]),
        `${key.user ? "Its user" : "This key"} has no permissions yet. Grant them on a bucket's page.`,
      ),
      pager(path`#key?id=${id}`, from, page.next),
    ),
  ];
}

// statusCard tells whose key it is, and whether it and its previous secret work.
function statusCard({ user, limit, inactive_reason, expires, old_secret_expires }) {
  const lines = flattenChildren([
    inactiveBadge(inactive_reason),
    user && h("p", "This key acts as ", principalLink("user/" + user), limit ? ", within a limit of its own." : "."),
    !inactive_reason && expires && h("p", `It expires on ${formatTime(expires)}.`),
    !inactive_reason &&
      old_secret_expires && [
        badge("warn", `The old secret still works until ${formatTime(old_secret_expires)}.`),
        h("small", "To end it now, rotate again and choose “immediately”."),
      ],
  ]);
  return lines.length && h("div.card", lines);
}

// settingsToReview lists the bucket settings that a thief could have made with the key, and that outlast it.
function settingsToReview(key) {
  return (
    key.settings_to_review && [
      h("p", "These bucket settings stay in effect. If the key was stolen, the thief may have made them:"),
      h(
        "ul",
        key.settings_to_review.map(b =>
          h("li", link(path`#bucket?name=${b.bucket}&tab=settings`, b.bucket), ": " + b.settings.join(", ")),
        ),
      ),
    ]
  );
}

const rotateKey = key =>
  formDialog(
    "Rotate the secret of " + displayName(key),
    [
      dropdown("The old secret expires", "hours", [
        [24, "in a day"],
        [168, "in a week"],
        [0, "immediately"],
      ]),
      settingsToReview(key),
    ],
    {
      submitLabel: "Rotate",
      cliCommand: v => command`granary key rotate ${key.id} --overlap ${v.hours}h`,
      run: v =>
        callAPI("POST", path`keys/${key.id}/rotate`, { overlap_seconds: v.hours * 3600 }).then(showSecret),
    },
  );

const revokeKey = key =>
  formDialog(
    `Revoke key ${displayName(key)}?`,
    [
      h(
        "p",
        "Its permissions are removed, and its clients and presigned URLs stop working. Its buckets are kept.",
      ),
      settingsToReview(key),
    ],
    {
      submitLabel: "Revoke",
      kind: "danger",
      cliCommand: () => command`granary key delete ${key.id}`,
      async run() {
        await callAPI("DELETE", path`keys/${key.id}`);
        location.hash = "#keys";
      },
    },
  );
