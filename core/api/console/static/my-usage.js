// Shows the person who has signed in how much of their quotas they use.

import { get, path } from "./api.js";
import { icon } from "./icons.js";
import { formatFileSize } from "./listing.js";
import { bar, h, link } from "./ui.js";

const nearlyFull = 0.9;

// loadUsage returns no entries if the usage is unavailable, because the files may still be readable.
export const loadUsage = () => get("my/usage").catch(() => []);

// adviseOnQuota returns the advice for a nearly full place. Without trash_bytes, the trash counts toward the quota.
const adviseOnQuota = ({ trash_days, trash_bytes }) =>
  trash_days && trash_bytes === undefined
    ? " Deleted files use space until the trash is emptied. An administrator can give you more."
    : " To add more, delete some files or ask an administrator for more space.";

// describeTrash returns a sentence about a trash with an allowance of its own, once that is half used.
function describeTrash({ trash_bytes = 0, quota_bytes }) {
  if (trash_bytes >= quota_bytes) return " The trash is full, so nothing can be uploaded until it is emptied.";
  if (trash_bytes < quota_bytes / 2) return "";
  return ` Another ${formatFileSize(trash_bytes)} is in the trash, which can hold ${formatFileSize(quota_bytes)}.`;
}

export function usageMeter(usage) {
  const { bytes, quota_bytes, trash_bytes = 0 } = usage;
  if (!quota_bytes) return h("small", formatFileSize(bytes) + " used");
  const share = Math.min(1, bytes / quota_bytes),
    advice = describeTrash(usage) + (share >= nearlyFull ? adviseOnQuota(usage) : "");
  return h(
    "div",
    bar([Math.max(share, trash_bytes / quota_bytes) < nearlyFull ? "good" : "warn", share]),
    h("small", `${formatFileSize(bytes)} of ${formatFileSize(quota_bytes)} used`, advice && "." + advice),
  );
}

export function usageCard(usage) {
  if (!usage.bucket) return h("div.card", h("h2", "Your other storage"), usageMeter(usage));
  const [kind, name] = usage.owner.split("/");
  return h(
    "div.card.place",
    h("h2", icon("folder"), link(path`#files?name=${usage.bucket}`, usage.bucket)),
    h("p", kind === "user" ? "Your private place" : "Shared with everybody in " + name),
    usageMeter(usage),
  );
}
