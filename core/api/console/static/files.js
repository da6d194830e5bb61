// The files of the person who has signed in, starting at the folders that their policies name.

import { get, path } from "./api.js";
import { createLink } from "./links.js";
import { loadUsage, usageCard, usageMeter } from "./my-usage.js";
import { objectBrowser } from "./objects.js";
import { PersonalClient } from "./s3.js";
import { button, h, link, pageHeader, table } from "./ui.js";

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
  const prefix = params.prefix ?? "",
    folder = prefix.slice(0, prefix.lastIndexOf("/") + 1);
  return [
    pageHeader(
      "Files",
      h("small", `${bucket.name}/${folder}`),
      // At the top, "this folder" would be mistaken for one in the list, and publish the whole place.
      button(folder ? "Share this folder" : "Share all files", () => createLink(bucket.name, folder)),
    ),
    usage.filter(u => u.bucket === bucket.name || folders.length === 1).map(usageMeter),
    await objectBrowser(bucket, null, params, new PersonalClient(bucket), buckets.map(b => describePlace(b, usage))),
  ];
}

// describePlace returns a bucket as the destination of a move, with a label that names the group that shares it.
function describePlace(bucket, usage) {
  const [kind, owner] = usage.find(u => u.bucket === bucket.name)?.owner.split("/") ?? [],
    audience = { user: " (private)", group: ` (shared with ${owner})` }[kind] ?? "";
  return { s3: new PersonalClient(bucket), roots: bucket.folders, label: bucket.name + audience };
}
