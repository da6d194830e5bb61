// The files of the person who has signed in, starting at the folders that their policies name.

import { get, path } from "./api.js";
import { icon } from "./icons.js";
import { loadUsage, usageCard, usageMeter } from "./my-usage.js";
import { objectBrowser } from "./objects.js";
import { PersonalClient } from "./s3.js";
import { h, link, pageHeader, table } from "./ui.js";

export default async function (params) {
  const [buckets, usage] = await Promise.all([get("my/buckets"), loadUsage()]),
    folders = buckets.flatMap(b => b.folders.map(prefix => ({ name: b.name, prefix })));
  if (!params.name && folders.length === 1) params = folders[0];
  const bucket = buckets.find(b => b.name === params.name);
  if (!bucket) {
    const others = folders.filter(f => !usage.some(u => u.bucket === f.name));
    return [
      pageHeader("Files"),
      usage.length && h("div.cards", usage.map(usageCard)),
      (others.length || !usage.length) &&
        table(
          ["Folder"],
          others.map(f => [link(path`#files?name=${f.name}&prefix=${f.prefix}`, `${f.name}/${f.prefix}`)]),
          "You have no folders yet. Ask an administrator for access.",
        ),
    ];
  }
  return objectBrowser(bucket, null, params, {
    s3: new PersonalClient(bucket),
    places: buckets.map(b => describePlace(b, usage)),
    title: placeTitle(bucket, usage, folders.length > 1),
    usage: usage.filter(u => u.bucket === bucket.name || folders.length === 1).map(usageMeter),
    extras: [bucket.trash_days && h("a.quiet", { href: path`#trash?name=${bucket.name}` }, icon("trash"), "Trash")],
  });
}

const ownerOf = (bucket, usage) => usage.find(u => u.bucket === bucket.name)?.owner.split("/") ?? [];

function placeTitle(bucket, usage, hasOthers) {
  const [kind, owner] = ownerOf(bucket, usage),
    audience = { user: "Your private place", group: "Shared with everybody in " + owner }[kind];
  return [
    hasOthers && h("a.quiet", { href: "#files", "aria-label": "All places", title: "All places" }, icon("back")),
    h("div", h("h1", { tabindex: -1 }, bucket.name), audience && h("small", audience)),
  ];
}

// describePlace returns a bucket as the destination of a move, with a label that names the group that shares it.
function describePlace(bucket, usage) {
  const [kind, owner] = ownerOf(bucket, usage),
    audience = { user: " (private)", group: ` (shared with ${owner})` }[kind] ?? "";
  return { s3: new PersonalClient(bucket), roots: bucket.folders, label: bucket.name + audience };
}
