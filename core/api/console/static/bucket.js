// The bucket page: objects, permissions, quota and policy.

import { callAPI, get, hasScope, path } from "./api.js";
import { formatBucketSize, grantedPermissions, keyOptions, permissions } from "./buckets.js";
import { objectBrowser } from "./objects.js";
import {
  badge,
  button,
  checkbox,
  command,
  displayName,
  dropdown,
  field,
  formDialog,
  h,
  link,
  pageHeader,
  parseSize,
  pluralize,
  scopeNotice,
  section,
  table,
} from "./ui.js";

export default async function (params) {
  const [b, keys] = await Promise.all([get(path`buckets/${params.name}`), get("keys")]);
  const keyOf = grant => keys.find(k => k.id === grant.key) ?? { id: grant.key };
  // Sign S3 requests with the unexpired key that has the most permissions, preferring the owner.
  const rank = g => 4 * g.read + 2 * g.write + (g.key === b.owner);
  const signer = b.grants
    .toSorted((x, y) => rank(y) - rank(x))
    .map(keyOf)
    .find(k => !k.expires || new Date(k.expires) > Date.now());
  return [
    pageHeader(
      b.name,
      h(
        "small",
        b.usage ? `${pluralize(b.usage.objects, "object")} · ${formatBucketSize(b)} ` : b.usage_error,
        b.public && badge("warn", "public"),
      ),
      hasScope("keys") && [
        button("Set quota", () => setQuota(b)),
        button("Delete bucket", () => deleteBucket(b)),
      ],
    ),
    !hasScope("keys")
      ? scopeNotice("keys", "Browsing objects")
      : signer
        ? await objectBrowser(b.name, signer, params)
        : h("p.empty", "To browse objects, grant access to a key below."),
    section(
      "Permissions",
      command`granary bucket info ${b.name}`,
      table(
        ["Key", "Permissions", ""],
        b.grants.map(g => [
          link(path`#key?id=${g.key}`, displayName(keyOf(g))),
          grantedPermissions(g).join(", "),
          hasScope("keys") &&
            h(
              "div.row",
              button("Revoke", () => changeGrant(b, "deny", [keyOf(g)], grantedPermissions(g)), "link"),
            ),
        ]),
        "No key has access to this bucket.",
      ),
      hasScope("keys") &&
        h(
          "div",
          button("Grant access", () => changeGrant(b, "allow", keys, ["read"])),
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

const permissionLabels = {
  read: "Read: get and list objects",
  write: "Write: put and delete objects",
  owner: "Owner: delete the bucket and change its permissions",
};

function changeGrant(b, action, keys, preselected) {
  const verb = action === "allow" ? "Grant" : "Revoke",
    flags = v => grantedPermissions(v).map(p => "--" + p);
  formDialog(
    `${verb} access to ${b.name}`,
    [
      dropdown("Key", "key", keyOptions(keys)),
      permissions.map(p => checkbox(permissionLabels[p], p, { checked: preselected.includes(p) })),
    ],
    {
      submitLabel: verb,
      cliCommand: v =>
        action === "allow"
          ? command`granary bucket allow ${b.name} --key ${v.key} ${flags(v)}`
          : command`granary bucket deny ${b.name} --key ${v.key} ${flags(v)}`,
      run: v =>
        callAPI("POST", path`buckets/${b.name}/${action}`, {
          key: v.key,
          ...Object.fromEntries(grantedPermissions(v).map(p => [p, true])),
        }),
    },
  );
}

const setQuota = b =>
  formDialog("Quota for " + b.name, field("Size, such as 500G; 0 removes the limit", "size"), {
    submitLabel: "Set",
    cliCommand: v => command`granary bucket quota ${b.name} --size ${v.size || "SIZE"}`,
    run: v => callAPI("PUT", path`buckets/${b.name}/quota`, { quota_bytes: parseSize(v.size) }),
  });

const deleteBucket = b =>
  formDialog(`Delete bucket ${b.name}?`, h("p", "The bucket must be empty. Its settings are deleted too."), {
    submitLabel: "Delete",
    kind: "danger",
    cliCommand: () => command`granary bucket delete ${b.name}`,
    async run() {
      await callAPI("DELETE", path`buckets/${b.name}`);
      location.hash = "#buckets";
    },
  });
