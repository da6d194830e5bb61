// The list of access keys.

import { call, get, may, path } from "./api.js";
import {
  ask,
  button,
  check,
  command,
  field,
  h,
  link,
  nameOf,
  pager,
  reveal,
  search,
  table,
  time,
  title,
} from "./ui.js";

const pageSize = 25;

export default async function ({ text = "", from }) {
  const keys = (await get("keys"))
    .filter(k => `${nameOf(k)} ${k.id}`.toLowerCase().includes(text.toLowerCase()))
    .sort((a, b) => (nameOf(a) < nameOf(b) ? -1 : 1));
  const first = Number(from ?? 0),
    next = first + pageSize;
  return [
    title("Keys", command`granary key list`, may("keys") && button("New key", create, "primary")),
    h(
      "section",
      search("Part of a name or an id", text, text => path`#keys?text=${text.trim()}`),
      table(
        ["Name", "Id", "Creates buckets", "Expires"],
        keys
          .slice(first, next)
          .map(k => [
            link(path`#key?id=${k.id}`, nameOf(k)),
            h("code", k.id),
            k.create_buckets ? "yes" : "no",
            k.expires ? time(k.expires) : "never",
          ]),
        text ? "No key has such a name." : "There are no keys yet.",
      ),
      pager(path`#keys?text=${text}`, from, next < keys.length && next),
    ),
  ];
}

const create = () =>
  ask("New key", [field("Name", "name"), check("It may create buckets", "creates")], {
    verb: "Create",
    same: v => command`granary key create ${v.name || "NAME"} ${v.creates && "--create-buckets"}`,
    run: v => call("POST", "keys", { name: v.name, create_buckets: Boolean(v.creates) }).then(showSecret),
  });

export async function showSecret(key) {
  const s = await get("status?brief");
  reveal(
    "Key " + nameOf(key),
    "S3 clients need these settings. Keep the secret to yourself.",
    [
      command`export AWS_ENDPOINT_URL=${s.console.s3_url}`,
      command`export AWS_REGION=${s.s3.region}`,
      command`export AWS_ACCESS_KEY_ID=${key.id}`,
      command`export AWS_SECRET_ACCESS_KEY=${key.secret}`,
    ]
      .map(line => line.textContent)
      .join("\n"),
  );
}
