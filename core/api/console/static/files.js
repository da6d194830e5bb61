// The files of the person who has signed in, starting at the folders that their policies name.

import { get, path } from "./api.js";
import { createLink } from "./links.js";
import { objectBrowser } from "./objects.js";
import { PersonalClient } from "./s3.js";
import { button, h, link, pageHeader, table } from "./ui.js";

export default async function (params) {
  const buckets = await get("my/buckets"),
    folders = buckets.flatMap(b => b.folders.map(prefix => ({ name: b.name, prefix })));
  if (!params.name && folders.length === 1) params = folders[0];
  const bucket = buckets.find(b => b.name === params.name);
  if (!bucket) {
    return [
      pageHeader("Files"),
      table(
        ["Folder"],
        folders.map(f => [link(path`#files?name=${f.name}&prefix=${f.prefix}`, `${f.name}/${f.prefix}`)]),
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
      button("Share this folder", () => createLink(bucket.name, folder)),
    ),
    await objectBrowser(bucket, null, params, new PersonalClient(bucket)),
  ];
}
