// The usage page: space used by zone, node, bucket and access key.

import { get, path } from "./api.js";
import { principalLink } from "./keys.js";
import { usageTone } from "./overview.js";
import {
  bar,
  button,
  command,
  displayName,
  formatNumber,
  formatSize,
  groupByZone,
  h,
  link,
  pageHeader,
  pluralize,
  section,
  setChildren,
  table,
} from "./ui.js";

const rankingSize = 10;

export default async function () {
  const [{ space }, firstPage] = await Promise.all([
    get("status?brief"),
    get("bucket-search").catch(() => ({ next: true })), // a node that is cut off refuses this to a token
  ]);
  const head = pageHeader("Usage", command`granary usage`),
    rankingsView = h("div.stack.loose");
  if (!space) return [head, h("p.empty", "No data yet: the cluster has no layout.")];
  const loadRankings = async () => setChildren(rankingsView, rankings(await get("usage")));
  if (firstPage.next) {
    setChildren(
      rankingsView,
      h(
        "div.row",
        button("Find the largest buckets and keys", loadRankings),
        h("small", "This queries the replicas of every bucket."),
      ),
    );
  } else {
    await loadRankings().catch(error => setChildren(rankingsView, h("p.empty", error.message)));
  }
  return [
    head,
    section(
      "Zones and nodes",
      h(
        "small",
        `Free space for ${formatSize(space.free_bytes)} of objects`,
        space.coded_usable_bytes ? `, or ${formatSize(space.coded_free_bytes ?? 0)} if they are erasure-coded.` : ".",
      ),
      h(
        "div.cards",
        groupByZone(space.nodes).map(([zone, list]) =>
          h(
            "div.card",
            usageBar(
              h("h3", zone),
              space.zones.find(z => z.zone === zone),
            ),
            list.map(n => usageBar(n.name, n)),
          ),
        ),
      ),
    ),
    rankingsView,
    h(
      "small",
      "Size is what quotas count: objects, their old versions, unfinished uploads, K2V items and metadata. " +
        "The trash of a place counts only under Old versions.",
    ),
  ];
}

const usageBar = (name, f) =>
  h(
    "div",
    h("div.spread", name, h("span", f.unknown ? "unknown" : f.percent + " %")),
    bar([usageTone(f.percent), f.percent / 100]),
    !f.unknown &&
      h(
        "small",
        `${formatSize(f.used_bytes)} used, ${formatSize(f.free_bytes)} free`,
        f.other_bytes && `, ${formatSize(f.other_bytes)} of other files`,
        f.metadata_disk && `, ${formatSize(f.metadata_disk.free_bytes)} free for metadata and small objects`,
        f.days_left && `, full in ${pluralize(f.days_left, "day")}`,
      ),
  );

const rankings = usage => [
  usage.garbage_bytes > 0 && h("small", `${formatSize(usage.garbage_bytes)} of deleted data awaits collection.`),
  ranking("buckets", usage.buckets, b => path`#bucket?name=${b.name}`),
  ranking("keys", usage.keys, k => principalLink(k.id).getAttribute("href")),
];

function ranking(kind, list, toURL) {
  const unknown = list.filter(s => s.error).length;
  return section(
    "Largest " + kind,
    unknown && h("small", `${formatNumber(unknown)} could not be counted.`),
    table(
      ["Name", "Objects", "Size", "Old versions", "Available"],
      list
        .slice(0, rankingSize)
        .map(s => [
          link(toURL(s), displayName(s)),
          ...(s.error
            ? ["unknown", "", "", ""]
            : [formatNumber(s.objects), ...[s.bytes, s.old_version_bytes, s.free_bytes].map(formatSize)]),
        ]),
      `No ${kind} yet.`,
    ),
  );
}
