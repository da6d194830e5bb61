// The access key page: permissions, secret, rotation and revocation.

import { callAPI, get, hasScope, path } from "./api.js";
import { bucketLink, formatBucketSize, grantedPermissions } from "./buckets.js";
import { showSecret } from "./keys.js";
import {
  button,
  command,
  displayName,
  dropdown,
  formDialog,
  formatTime,
  h,
  pageHeader,
  pager,
  section,
  table,
} from "./ui.js";

export default async function ({ id, from }) {
  const [keys, page] = await Promise.all([get("keys"), get(path`bucket-search?key=${id}&cursor=${from}`)]);
  const key = keys.find(k => k.id === id);
  if (!key) throw new Error("Access key not found.");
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
    section(
      "Bucket permissions",
      command`granary key info ${id}`,
      table(
        ["Bucket", "Permissions", "Size"],
        page.buckets.map(b => [
          bucketLink(b),
          [
            ...grantedPermissions(b.grants.find(g => g.key === id)),
            ...(b.policy ? ["see the bucket policy"] : []),
          ].join(", "),
          formatBucketSize(b),
        ]),
        "This key has no permissions yet. Grant them on a bucket's page.",
      ),
      pager(path`#key?id=${id}`, from, page.next),
    ),
  ];
}

// settingsToReview lists the bucket settings that a thief could have made with the key, and that outlast it.
function settingsToReview(key) {
  return (
    key.settings_to_review && [
      h("p", "These bucket settings stay in effect. If the key was stolen, the thief may have made them:"),
      h(
        "ul",
        key.settings_to_review.map(b => h("li", `${b.bucket}: ${b.settings.join(", ")}`)),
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
