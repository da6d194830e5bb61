// The paginated bucket list.

import { callAPI, get, hasScope, path } from "./api.js";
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
          h("span.word", b.owner_name ?? b.owner.split("/")[1] ?? b.owner.slice(0, 8)),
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
  b.public && badge("warn", "public"),
  b.object_lock ? badge("plain", "locked") : b.versioning === "enabled" && badge("plain", "versioned"),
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
export const formatBucketSize = b =>
  (b.usage ? formatSize(b.quota_bytes ? b.usage.charged_bytes : b.usage.bytes) : "unknown") +
  (b.quota_bytes ? " of " + formatSize(b.quota_bytes) : "") +
  (b.quota_bytes && b.usage?.trash_bytes ? `, and ${formatSize(b.usage.trash_bytes)} in the trash` : "");
export const permissions = ["read", "write", "owner"];
export const grantedPermissions = grant => permissions.filter(p => grant?.[p]);
export const keyOptions = keys => keys.map(k => [k.id, `${displayName(k)} (${k.id})`]);

async function createBucket() {
  let newKey; // reused on retry, so that a failed attempt does not create a second key
  formDialog(
    "New bucket",
    [
      field("Name", "name", { pattern: "[a-z0-9][a-z0-9.\\-]{1,61}[a-z0-9]" }),
      h("small", "3 to 63 lowercase letters, digits, dots and hyphens."),
      dropdown("Owner", "owner", [
        ["", "New access key with the same name"],
        ...keyOptions(await get("keys")),
      ]),
    ],
    {
      submitLabel: "Create",
      cliCommand: ({ name, owner }) => [
        !owner && command`granary key create ${name || "NAME"}`,
        command`granary bucket create ${name || "NAME"} --owner ${owner || name || "NAME"}`,
      ],
      async run({ name, owner }) {
        owner ||= (newKey ??= await callAPI("POST", "keys", { name })).id;
        await callAPI("POST", "buckets", { name, owner });
        location.hash = path`#bucket?name=${name}`;
      },
    },
  );
}
