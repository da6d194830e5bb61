// One access key, and what it may do.

import { call, get, may, path } from "./api.js";
import { bucketLink, granted, sizeOf } from "./buckets.js";
import { showSecret } from "./keys.js";
import { ask, button, choice, command, h, nameOf, pager, section, table, time, title } from "./ui.js";

export default async function ({ id, from }) {
  const [keys, page] = await Promise.all([get("keys"), get(path`bucket-search?key=${id}&from=${from}`)]);
  const key = keys.find(k => k.id === id);
  if (!key) throw new Error("There is no such key.");
  return [
    title(
      nameOf(key),
      h("small", `${id} · created ${time(key.created)}`),
      may("keys") && [
        button("Show secret", () => get(path`keys/${id}/secret`).then(showSecret)),
        button("Rotate", () => rotate(key)),
        button("Revoke", () => revoke(key)),
      ],
    ),
    section(
      "What it may do",
      command`granary key info ${id}`,
      table(
        ["Bucket", "Permissions", "Size"],
        page.buckets.map(b => [
          bucketLink(b),
          [...granted(b.grants.find(g => g.key === id)), ...(b.policy ? ["see the policy"] : [])].join(", "),
          sizeOf(b),
        ]),
        "This key has no permission yet. The page of a bucket gives them.",
      ),
      pager(path`#key?id=${id}`, from, page.next),
    ),
  ];
}

const rotate = key =>
  ask(
    "New secret for " + nameOf(key),
    choice("The present secret ends", "hours", [
      [24, "in a day"],
      [168, "in a week"],
      [0, "now"],
    ]),
    {
      verb: "Rotate",
      same: v => command`granary key rotate ${key.id} --overlap ${v.hours}h`,
      run: v =>
        call("POST", path`keys/${key.id}/rotate`, { overlap_seconds: v.hours * 3600 }).then(showSecret),
    },
  );

const revoke = key =>
  ask(
    `Revoke the key ${nameOf(key)}?`,
    h("p", "Its clients and links stop working, and its permissions go. Its buckets stay."),
    {
      verb: "Revoke",
      kind: "danger",
      same: () => command`granary key delete ${key.id}`,
      async run() {
        await call("DELETE", path`keys/${key.id}`);
        location.hash = "#keys";
      },
    },
  );
