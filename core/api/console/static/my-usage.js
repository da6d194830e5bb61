// Shows the person who has signed in how much of their quotas they use.

import { get, path } from "./api.js";
import { icon } from "./icons.js";
import { formatFileSize } from "./listing.js";
import { trashSize } from "./trash-api.js";
import { bar, h, link } from "./ui.js";

const nearlyFull = 0.9;

// loadUsage returns no entries if the usage is unavailable, because the files may still be readable.
export const loadUsage = () => get("my/usage").catch(() => []);

// Measuring a trash lists its whole place, so the last result for each place is kept while its usage stays the same.
// Deleting or restoring a file changes the trash but not the usage, so the refresh after an action discards it too.
const trashSizes = new Map();
for (const event of ["sessionchange", "refresh"]) addEventListener(event, () => trashSizes.clear());

// adviseOnSpace returns the advice for a nearly full place, and adds the size of its trash once that is known.
function adviseOnSpace({ bucket, bytes, trash_days }) {
  if (!trash_days) return ". To add more, delete some files or ask an administrator for more space.";
  if (trashSizes.get(bucket)?.bytes !== bytes) trashSizes.set(bucket, { bytes, size: trashSize({ bucket }) });
  const amount = h("span", ", including the trash");
  trashSizes.get(bucket).size.then(
    size => (amount.textContent = size ? `, of which ${formatFileSize(size)} is in the trash` : ""),
    () => trashSizes.delete(bucket),
  );
  return [amount, ". Deleted files use space until the trash is emptied. An administrator can give you more."];
}

export function usageMeter(usage) {
  const { bytes, quota_bytes } = usage;
  if (!quota_bytes) return h("small", formatFileSize(bytes) + " used");
  const share = Math.min(1, bytes / quota_bytes);
  return h(
    "div",
    bar([share < nearlyFull ? "good" : "warn", share]),
    h(
      "small",
      `${formatFileSize(bytes)} of ${formatFileSize(quota_bytes)} used`,
      share >= nearlyFull && adviseOnSpace(usage),
    ),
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
