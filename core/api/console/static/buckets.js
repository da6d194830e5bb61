// The list of buckets, a page at a time.

import { call, get, may, path } from "./api.js";
import {
  ask,
  button,
  choice,
  command,
  field,
  h,
  link,
  nameOf,
  number,
  pager,
  search,
  size,
  state,
  table,
  time,
  title,
} from "./ui.js";

export default async function ({ text, from }) {
  const page = await get(path`bucket-search?text=${text}&from=${from}`);
  return [
    title("Buckets", command`granary bucket list`, may("keys") && button("New bucket", create, "primary")),
    h(
      "section",
      search("Part of a name", text, text => path`#buckets?text=${text.trim().toLowerCase()}`),
      table(
        ["Name", "Objects", "Size", "Created"],
        page.buckets.map(b => [
          bucketLink(b),
          b.usage ? number(b.usage.objects) : "not known",
          sizeOf(b),
          time(b.created),
        ]),
        text ? "No bucket has such a name." : "There are no buckets yet.",
      ),
      pager(path`#buckets?text=${text}`, from, page.next),
    ),
  ];
}

export const bucketLink = b =>
  h("span", link(path`#bucket?name=${b.name}`, b.name), " ", b.public && state("warn", "public"));
export const sizeOf = b =>
  (b.usage ? size(b.quota_bytes ? b.usage.charged_bytes : b.usage.bytes) : "not known") +
  (b.quota_bytes ? " of " + size(b.quota_bytes) : "");
export const permissions = ["read", "write", "owner"];
export const granted = grant => permissions.filter(p => grant?.[p]);
export const keyOptions = keys => keys.map(k => [k.id, `${nameOf(k)} (${k.id})`]);

async function create() {
  let made; // a second try must not make a second key
  ask(
    "New bucket",
    [
      field("Name", "name", { pattern: "[a-z0-9][a-z0-9.\\-]{1,61}[a-z0-9]" }),
      h("small", "3 to 63 small letters, digits, dots and dashes."),
      choice("Owner", "owner", [["", "A new key of the same name"], ...keyOptions(await get("keys"))]),
    ],
    {
      verb: "Create",
      same: ({ name, owner }) => [
        !owner && command`granary key create ${name || "NAME"}`,
        command`granary bucket create ${name || "NAME"} --owner ${owner || name || "NAME"}`,
      ],
      async run({ name, owner }) {
        owner ||= (made ??= await call("POST", "keys", { name })).id;
        await call("POST", "buckets", { name, owner });
        location.hash = path`#bucket?name=${name}`;
      },
    },
  );
}
