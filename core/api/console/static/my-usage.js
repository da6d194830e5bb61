// Shows the person who has signed in how much of their quotas they use.

import { get, path } from "./api.js";
import { bar, formatSize, h, link } from "./ui.js";

const nearlyFull = 0.9;

// loadUsage returns no entries if the usage is unavailable, because the files may still be readable.
export const loadUsage = () => get("my/usage").catch(() => []);

export function usageMeter({ bytes, quota_bytes }) {
  if (!quota_bytes) return h("small", formatSize(bytes) + " used");
  const share = Math.min(1, bytes / quota_bytes);
  return h(
    "div",
    bar([share < nearlyFull ? "good" : "warn", share]),
    h(
      "small",
      `${formatSize(bytes)} of ${formatSize(quota_bytes)} used`,
      share >= nearlyFull && ". To add more, delete some files or ask an administrator for more space.",
    ),
  );
}

export function usageCard(usage) {
  if (!usage.bucket) return h("div.card", h("h2", "Buckets that you own"), usageMeter(usage));
  const [kind, name] = usage.owner.split("/");
  return h(
    "div.card.place",
    h("h2", link(path`#files?name=${usage.bucket}`, usage.bucket)),
    h("p", kind === "user" ? "Your private place" : "Shared with everybody in " + name),
    usageMeter(usage),
  );
}
