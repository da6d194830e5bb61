// How full sites, nodes, buckets and keys are.

import { get, path } from "./api.js";
import { toneOfUse } from "./overview.js";
import {
  bar,
  button,
  byZone,
  command,
  count,
  fill,
  h,
  link,
  nameOf,
  number,
  section,
  size,
  table,
  title,
} from "./ui.js";

const largest = 10;

export default async function () {
  const [{ space }, some] = await Promise.all([get("status?brief"), get("bucket-search")]);
  const head = title("Usage", command`granary usage`),
    shares = h("div.stack.loose");
  if (!space) return [head, h("p.empty", "Nothing is stored yet: the cluster has no layout.")];
  const countAll = async () => fill(shares, rankings(await get("usage")));
  if (some.next) {
    fill(
      shares,
      h(
        "div.row",
        button("Find the largest buckets and keys", countAll),
        h("small", "This asks the replicas of every bucket."),
      ),
    );
  } else {
    await countAll().catch(error => fill(shares, h("p.empty", error.message)));
  }
  return [
    head,
    section(
      "Sites and nodes",
      h("small", `Clients can store ${size(space.room_bytes)} more.`),
      h(
        "div.cards",
        byZone(space.nodes).map(([zone, list]) =>
          h(
            "div.card",
            use(
              h("h3", zone),
              space.sites.find(site => site.zone === zone),
            ),
            list.map(n => use(n.name, n)),
          ),
        ),
      ),
    ),
    shares,
  ];
}

const use = (name, f) =>
  h(
    "div",
    h("div.spread", name, h("span", f.unknown ? "not known" : f.percent + " %")),
    bar([toneOfUse(f.percent), f.percent / 100]),
    !f.unknown &&
      h(
        "small",
        `${size(f.used_bytes)} used, ${size(f.free_bytes)} free`,
        f.other_bytes && `, ${size(f.other_bytes)} of other files`,
        f.days_left && `, full in ${count(f.days_left, "day")}`,
      ),
  );

const rankings = usage => [
  ranking("buckets", usage.buckets, b => path`#bucket?name=${b.name}`),
  ranking("keys", usage.keys, k => path`#key?id=${k.id}`),
];

function ranking(what, list, address) {
  const unknown = list.filter(s => s.error).length;
  return section(
    "Largest " + what,
    unknown && h("small", `${number(unknown)} could not be counted.`),
    table(
      ["Name", "Objects", "Size", "Room for"],
      list
        .slice(0, largest)
        .map(s => [
          link(address(s), nameOf(s)),
          ...(s.error ? ["not known", "", ""] : [number(s.objects), size(s.bytes), size(s.room_bytes)]),
        ]),
      `There are no ${what} yet.`,
    ),
  );
}
