// The paginated bucket list.

import { inactiveBadge, publicBadge } from "./access.js";
import { callAPI, get, hasScope, path } from "./api.js";
import { toLowerName } from "./input.js";
import {
  badge,
  button,
  command,
  displayName,
  dropdown,
  field,
  formDialog,
  formatNumber,
  formatSize,
  h,
  link,
  pageHeader,
  pager,
  searchForm,
  table,
  timeLabel,
} from "./ui.js";

export default async function ({ text, from }) {
  const page = await get(path`bucket-search?text=${text}&cursor=${from}`);
  return [
    pageHeader(
      "Buckets",
      command`granary bucket list`,
      hasScope("keys") && button("New bucket", createBucket, "primary"),
    ),
    h(
      "section",
      searchForm("Filter by name", text, text => path`#buckets?text=${text.trim().toLowerCase()}`),
      table(
        ["Name", "Owner", "Objects", "Size", "Created"],
        page.buckets.map(b => [
          bucketLink(b),
          h(
            "div.owner",
            b.owner_name ?? b.owner.split("/")[1] ?? b.owner.slice(0, 8),
            inactiveBadge(b.owner_inactive_reason),
          ),
          b.usage ? formatNumber(b.usage.objects) : "unknown",
          formatBucketSize(b),
          timeLabel(b.created),
        ]),
        text ? "No matching buckets." : "No buckets yet.",
      ),
      pager(path`#buckets?text=${text}`, from, page.next),
    ),
  ];
}

export const bucketBadges = b => [
  publicBadge(b.public_access),
  b.object_lock
    ? badge("plain", b.default_retention ? "locked" : "no default lock")
    : b.versioning === "enabled" && badge("plain", "versioned"),
  b.replication && badge("plain", "replication on"),
  b.erasure_coding && codingBadge(b),
];

// codingBadge describes the bucket's settings. Single objects may have been uploaded with another class.
function codingBadge({ storage_class, lifecycle }) {
  if (storage_class !== "STANDARD") return badge("plain", "erasure-coded");
  const hasTransition = r => !r.disabled && (r.transitions?.length || r.noncurrent_transitions?.length);
  return lifecycle?.some(hasTransition) && badge("plain", "erasure-coded by rule");
}

export const bucketLink = b => h("span.badges", link(path`#bucket?name=${b.name}`, b.name), bucketBadges(b));

// The size of a bucket is the same on every page: what its quota counts.
export const formatBucketSize = b =>
  (b.usage ? formatSize(b.usage.charged_bytes) : "unknown") +
  (b.quota_bytes ? " of " + formatSize(b.quota_bytes) : "") +
  (b.quota_bytes && b.usage?.trash_bytes ? `, and ${formatSize(b.usage.trash_bytes)} in the trash` : "");
export const permissions = ["read", "write", "owner"];
export const grantedPermissions = grant => permissions.filter(p => grant?.[p]);

// chooseSigner returns the key for the console's S3 requests: the active one with the most permissions, preferring the
// owner.
export function chooseSigner(b, keys) {
  const rank = g => 4 * g.read + 2 * g.write + (g.key === b.owner);
  return b.grants
    .filter(g => !g.key.includes("/")) // users, groups and roles have no secret to sign with
    .toSorted((x, y) => rank(y) - rank(x))
    .map(g => keys.find(k => k.id === g.key) ?? { id: g.key })
    .find(k => !k.inactive_reason);
}

// keyOptions lists the keys that can get permissions, by name. A person's key has none of its own.
export const keyOptions = keys =>
  keys
    .filter(k => !k.user)
    .toSorted((a, b) => displayName(a).localeCompare(displayName(b)))
    .map(k => [k.id, `${displayName(k)} (${k.inactive_reason ? "inactive, " : ""}${k.id})`]);

// createBucketWithKey creates a key for a new bucket, and deletes it again if the bucket is refused. After a failure
// whose outcome is unknown, the key stays in newKeys for the next attempt.
async function createBucketWithKey(name, newKeys) {
  const exists = !newKeys.has(name) && (await get(path`buckets/${name}`).catch(() => null));
  if (exists) throw new Error(`A bucket named ${name} already exists. Choose another name.`);
  if (!newKeys.has(name)) newKeys.set(name, (await callAPI("POST", "keys", { name })).id);
  const owner = newKeys.get(name);
  await callAPI("POST", "buckets", { name, owner }).catch(async error => {
    if (error.status < 400 || error.status >= 500) throw error;
    if (error.code === "bucket_exists" && (await get(path`buckets/${name}`)).owner === owner) return; // it was created
    await callAPI("DELETE", path`keys/${owner}`);
    newKeys.delete(name);
    throw error;
  });
  return owner;
}

async function createBucket() {
  const newKeys = new Map(); // IDs by name
  formDialog(
    "New bucket",
    [
      field("Name", "name"),
      h("small", "3 to 63 letters, digits, dots and hyphens."),
      dropdown("Owner", "owner", [
        ["", "New access key with the same name"],
        ...keyOptions(await get("keys")),
      ]),
    ],
    {
      submitLabel: "Create",
      cliCommand({ name: text, owner }) {
        const name = toLowerName(text) || "NAME";
        return [
          !owner && command`granary key create ${name}`,
          command`granary bucket create ${name} --owner ${owner || name}`,
        ];
      },
      async run({ name: text, owner }) {
        const name = toLowerName(text);
        if (!name) throw new Error("Name cannot be empty.");
        if (owner) await callAPI("POST", "buckets", { name, owner });
        const newKey = owner ? "" : path`&new_key=${await createBucketWithKey(name, newKeys)}`;
        location.hash = path`#bucket?name=${name}` + newKey;
      },
    },
  );
}
