// One bucket: its objects, and who may do what in it.

import { call, get, may, path } from "./api.js";
import { granted, keyOptions, permissions, sizeOf } from "./buckets.js";
import { objects } from "./objects.js";
import {
  ask,
  button,
  check,
  choice,
  command,
  count,
  field,
  h,
  link,
  nameOf,
  needs,
  parseSize,
  section,
  state,
  table,
  title,
} from "./ui.js";

export default async function (params) {
  const [b, keys] = await Promise.all([get(path`buckets/${params.name}`), get("keys")]);
  const keyOf = grant => keys.find(k => k.id === grant.key) ?? { id: grant.key };
  // The key with the most permissions signs; of equal ones, the owner.
  const rank = g => 4 * g.read + 2 * g.write + (g.key === b.owner);
  const signer = b.grants
    .toSorted((x, y) => rank(y) - rank(x))
    .map(keyOf)
    .find(k => !k.expires || new Date(k.expires) > Date.now());
  return [
    title(
      b.name,
      h(
        "small",
        b.usage ? `${count(b.usage.objects, "object")} · ${sizeOf(b)} ` : b.usage_error,
        b.public && state("warn", "public"),
      ),
      may("keys") && [button("Set quota", () => setQuota(b)), button("Delete bucket", () => remove(b))],
    ),
    !may("keys")
      ? needs("keys", "Browsing objects")
      : signer
        ? await objects(b.name, signer, params)
        : h("p.empty", "To browse the objects, allow a key below."),
    section(
      "Who may do what",
      command`granary bucket info ${b.name}`,
      table(
        ["Key", "Permissions", ""],
        b.grants.map(g => [
          link(path`#key?id=${g.key}`, nameOf(keyOf(g))),
          granted(g).join(", "),
          may("keys") &&
            h(
              "div.row",
              button("Withdraw", () => change(b, "deny", [keyOf(g)], granted(g)), "link"),
            ),
        ]),
        "No key has a permission.",
      ),
      may("keys") &&
        h(
          "div",
          button("Allow a key", () => change(b, "allow", keys, ["read"])),
        ),
    ),
    b.policy &&
      section(
        "Policy",
        command`granary bucket policy ${b.name}`,
        h("pre", JSON.stringify(b.policy, null, 2)),
      ),
  ];
}

const meanings = {
  read: "Read: get and list objects",
  write: "Write: put and delete objects",
  owner: "Owner: delete the bucket, and change who may use it",
};

function change(b, how, keys, chosen) {
  const verb = how === "allow" ? "Allow" : "Withdraw",
    flags = v => granted(v).map(p => "--" + p);
  ask(
    `${verb} access to ${b.name}`,
    [
      choice("Key", "key", keyOptions(keys)),
      permissions.map(p => check(meanings[p], p, { checked: chosen.includes(p) })),
    ],
    {
      verb,
      same: v =>
        how === "allow"
          ? command`granary bucket allow ${b.name} --key ${v.key} ${flags(v)}`
          : command`granary bucket deny ${b.name} --key ${v.key} ${flags(v)}`,
      run: v =>
        call("POST", path`buckets/${b.name}/${how}`, {
          key: v.key,
          ...Object.fromEntries(granted(v).map(p => [p, true])),
        }),
    },
  );
}

const setQuota = b =>
  ask("Quota of " + b.name, field("Size, such as 500G; 0 is no limit", "size"), {
    verb: "Set",
    same: v => command`granary bucket quota ${b.name} --size ${v.size || "SIZE"}`,
    run: v => call("PUT", path`buckets/${b.name}/quota`, { quota_bytes: parseSize(v.size) }),
  });

const remove = b =>
  ask(`Delete the bucket ${b.name}?`, h("p", "It must be empty. Its settings go with it."), {
    verb: "Delete",
    kind: "danger",
    same: () => command`granary bucket delete ${b.name}`,
    async run() {
      await call("DELETE", path`buckets/${b.name}`);
      location.hash = "#buckets";
    },
  });
