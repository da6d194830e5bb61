// The bucket settings that control access.

import { path } from "./api.js";
import { grantedPermissions, keyOptions, permissions } from "./buckets.js";
import { loopbackWarning } from "./preview.js";
import {
  action,
  confirmChange,
  describePrefix,
  flag,
  folderPrefix,
  items,
  numberField,
  optionalField,
  setting,
  splitList,
  updateBucket,
} from "./settings.js";
import { badge, checkbox, command, dropdown, field, formDialog, h, link } from "./ui.js";

export const accessSettings = (b, keys, status) => [
  grants(b, keys),
  publicAccess(b, status),
  website(b, status),
  cors(b),
  policy(b),
  publicAccessBlock(b),
  acls(b),
  encryption(b),
];

function grants(b, keys) {
  const row = g => [
    [
      link(path`#key?id=${g.key}`, g.key_name || g.key),
      ": " + grantedPermissions(g).join(", "),
      g.prefix && [" in ", describePrefix(g.prefix)],
    ],
    action("Revoke", () => changeGrant(b, "deny", [{ id: g.key, name: g.key_name }], g)),
  ];
  return setting(
    "Permissions",
    "The access keys that can use the bucket.",
    items([...b.grants, ...(b.prefix_grants ?? [])].map(row), "No key has access to this bucket."),
    action("Grant access", () => changeGrant(b, "allow", keys, { read: true })),
  );
}

const permissionLabels = {
  read: "Read: get and list objects",
  write: "Write: put and delete objects",
  owner: "Owner: delete the bucket and change its permissions",
};

function changeGrant(b, change, keys, preselected) {
  const verb = change === "allow" ? "Grant" : "Revoke",
    prefixOf = v => preselected.prefix ?? folderPrefix(v.folder ?? "");
  const flags = v => [
    flag("key", keys.find(k => k.id === v.key)?.name || v.key),
    grantedPermissions(v).map(p => "--" + p),
    flag("prefix", prefixOf(v)),
  ];
  formDialog(
    `${verb} access to ${b.name}`,
    [
      dropdown("Key", "key", keyOptions(keys)),
      permissions.map(p => checkbox(permissionLabels[p], p, { checked: preselected[p] })),
      change === "allow" && optionalField("Folder; empty for the whole bucket", "folder"),
    ],
    {
      submitLabel: verb,
      cliCommand: v =>
        change === "allow"
          ? command`granary bucket allow ${b.name} ${flags(v)}`
          : command`granary bucket deny ${b.name} ${flags(v)}`,
      run: v =>
        updateBucket(b, "POST", "/" + change, {
          key: v.key,
          prefix: prefixOf(v),
          ...Object.fromEntries(grantedPermissions(v).map(p => [p, true])),
        }),
    },
  );
}

const makePublic = b =>
  formDialog(
    "Allow public access to " + b.name,
    [
      h("p", "Anyone who can reach the S3 endpoint can then read these objects, without a key."),
      optionalField("Folder; empty for the whole bucket", "folder"),
      checkbox("Also let anyone list the objects", "list"),
    ],
    {
      submitLabel: "Make public",
      cliCommand: v =>
        command`granary bucket public ${b.name} ${[flag("prefix", folderPrefix(v.folder)), v.list && "--list"]}`,
      run: v => updateBucket(b, "POST", "/public", { prefix: folderPrefix(v.folder), list: Boolean(v.list) }),
    },
  );

// setting: policy
function publicAccess(b, status) {
  const prefixes = b.public_prefixes ?? [],
    endpoint = status.console.s3_url;
  const revoke = (subject, body) =>
    confirmChange(
      "Revoke public access?",
      ["Requests without a key will be denied for ", subject, "."],
      "Revoke",
      body.prefix !== "" && command`granary bucket private ${b.name} ${flag("prefix", body.prefix)}`,
      () => updateBucket(b, "POST", "/private", body),
    );
  const row = ({ prefix = "", list }) => [
    [
      list ? "Anyone can read and list " : "Anyone can read ",
      describePrefix(prefix),
      h("small", `${endpoint}/${b.name}/${prefix.split("/").map(encodeURIComponent).join("/")}`),
    ],
    action("Revoke", () => revoke(describePrefix(prefix), { prefix })),
  ];
  return setting(
    "Public access",
    "Objects that anyone can read.",
    [
      items(prefixes.map(row), b.public ? badge("warn", "The policy grants public access") : "None"),
      prefixes.length && loopbackWarning(endpoint),
    ],
    action("Make public", () => makePublic(b)),
    b.public && action("Revoke all", () => revoke("all objects, and ACLs will be disabled", { all: true })),
  );
}

function policy(b) {
  const text = b.policy && JSON.stringify(b.policy, null, 2);
  const parse = text => {
    try {
      return JSON.parse(text);
    } catch (error) {
      throw new Error("The policy is not valid JSON: " + error.message);
    }
  };
  const edit = () =>
    formDialog(
      "Policy of " + b.name,
      h("label", "JSON document; empty to delete the policy", h("textarea", { name: "text", rows: 14 }, text)),
      {
        submitLabel: "Save",
        cliCommand: v => command`granary bucket policy ${b.name} ${v.text.trim() ? ["--set", "FILE"] : "--delete"}`,
        run: v =>
          updateBucket(b, "PUT", "/policy", {
            policy: v.text.trim() ? parse(v.text) : undefined,
            previous: b.policy ?? null,
          }),
      },
    );
  return setting(
    "Policy",
    "Advanced rules. Also stores public access and permissions on folders.",
    text ? h("details", h("summary", "Show the document"), h("pre", text)) : "None",
    action("Edit", edit),
  );
}

const blockOptions = {
  BlockPublicPolicy: "Reject public policies",
  RestrictPublicBuckets: "Ignore an existing public policy, and block share links",
  BlockPublicAcls: "Reject public ACLs",
  IgnorePublicAcls: "Ignore existing public ACLs",
};

// setting: public-access-block
function publicAccessBlock(b) {
  const names = Object.keys(blockOptions),
    active = names.filter(name => b.public_access_block?.[name]);
  const edit = () =>
    formDialog(
      "Block public access to " + b.name,
      names.map(name => checkbox(blockOptions[name], name, { checked: active.includes(name) })),
      {
        submitLabel: "Save",
        cliCommand(v) {
          const choice = { 0: "--disable", [names.length]: "--enable" }[Object.keys(v).length];
          return choice && command`granary bucket block-public ${b.name} ${choice}`;
        },
        run: v => updateBucket(b, "PUT", "/public-access-block", Object.fromEntries(names.map(n => [n, n in v]))),
      },
    );
  return setting(
    "Block Public Access",
    active.includes("RestrictPublicBuckets") && !b.blocks_share_links
      ? "Share links still work. To block them, save this setting again."
      : "Guards against accidental publication.",
    active.length === names.length ? "On" : items(active.map(name => [blockOptions[name]]), "Off"),
    action("Edit", edit),
  );
}

// setting: acls
function acls(b) {
  const edit = () =>
    formDialog(
      "ACLs in " + b.name,
      [
        checkbox("Let S3 clients make objects public with the ACL public-read", "enabled", { checked: b.acls }),
        checkbox("Let anyone list the bucket", "list", { checked: b.public_list }),
      ],
      {
        submitLabel: "Save",
        cliCommand: v =>
          command`granary bucket acls ${b.name} ${v.enabled ? ["--enable", v.list && "--public-list"] : "--disable"}`,
        run: v => updateBucket(b, "PUT", "/acls", { enabled: Boolean(v.enabled), public_list: Boolean(v.list) }),
      },
    );
  return setting(
    "ACLs",
    "Let clients publish single objects.",
    [b.acls ? "Enabled " : "Disabled", b.public_list && badge("warn", "anyone can list the bucket")],
    action("Edit", edit),
  );
}

// setting: website
function website(b, status) {
  const site = b.website;
  const edit = () =>
    formDialog(
      "Website of " + b.name,
      [
        field("Index document", "index", { value: site?.index ?? "index.html" }),
        optionalField("Error document", "error", site?.error),
        !b.public && checkbox("Make the whole bucket public, so that visitors can read it", "public"),
      ],
      {
        submitLabel: "Save",
        cliCommand: v =>
          command`granary bucket website ${b.name} --enable ${[flag("index", v.index), flag("error", v.error)]}`,
        async run(v) {
          const previous = b.website ?? null;
          await updateBucket(b, "POST", "/website/edit", { index: v.index, error: v.error, previous });
          if (v.public) await updateBucket(b, "POST", "/public", { prefix: "" });
        },
      },
    );
  const disable = () =>
    confirmChange(
      `Disable the website of ${b.name}?`,
      "Its redirects are removed. Public objects remain readable through S3.",
      "Disable",
      command`granary bucket website ${b.name} --disable`,
      () => updateBucket(b, "DELETE", "/website"),
    );
  const documents = () =>
    [`Index: ${site.index}`, site.error && `errors: ${site.error}`, site.redirect_rules && "with redirect rules"]
      .filter(Boolean)
      .join("; ");
  return setting(
    "Website",
    "Serves public objects as a static website.",
    site
      ? [
          status.web
            ? h("code", status.web.replace("BUCKET", b.name))
            : badge("warn", "This node serves no websites: set web.listen"),
          h("small", site.redirect_all ? "Redirects to " + site.redirect_all : documents()),
          !b.public && !b.acls && !site.redirect_all && badge("warn", "No object is public"),
        ]
      : "Off",
    !site?.redirect_all && action(site ? "Edit" : "Enable", edit),
    site && action("Disable", disable),
  );
}

const corsMethods = ["GET", "HEAD", "PUT", "POST", "DELETE"];
const newCORSRule = { AllowedMethods: ["GET", "HEAD"], AllowedHeaders: ["*"], ExposeHeaders: ["ETag"] };

// setting: cors
function cors(b) {
  const rules = b.CORSRules ?? [];
  const remove = origin =>
    confirmChange(
      `Remove ${origin}?`,
      "The origin is removed from all CORS rules.",
      "Remove",
      command`granary bucket cors ${b.name} --remove ${origin}`,
      () => updateBucket(b, "POST", "/cors/remove", { origin }),
    );
  const rows = rule =>
    rule.AllowedOrigins.map(origin => [
      [
        h("code", origin),
        h("small", rule.AllowedMethods.join(", "), rule.AllowedHeaders && `; headers: ${rule.AllowedHeaders}`),
      ],
      action("Edit", () => editCORSRule(b, rule)),
      action("Remove", () => remove(origin)),
    ]);
  return setting(
    "CORS",
    "The websites whose scripts can use the bucket.",
    items(rules.flatMap(rows), "None"),
    action("Add origin", () => editCORSRule(b, newCORSRule)),
  );
}

// editCORSRule adds or changes a rule. The origins identify an existing rule, so they cannot be changed.
function editCORSRule(b, rule) {
  const methods = v => corsMethods.filter(m => v[m]);
  formDialog(
    "CORS rule of " + b.name,
    [
      field("Origins, such as https://example.org", "origins", {
        value: rule.AllowedOrigins?.join(", "),
        readonly: Boolean(rule.AllowedOrigins),
      }),
      h(
        "div.row",
        { role: "group", "aria-label": "Methods" },
        corsMethods.map(m => checkbox(m, m, { checked: rule.AllowedMethods.includes(m) })),
      ),
      optionalField("Allowed request headers", "headers", rule.AllowedHeaders?.join(", ")),
      optionalField("Response headers that scripts can read", "expose", rule.ExposeHeaders?.join(", ")),
      numberField("Seconds for which browsers cache the rule", "age", null, { min: 0, value: rule.MaxAgeSeconds }),
    ],
    {
      submitLabel: "Save",
      // The command has no flags for the other fields.
      cliCommand: v =>
        v.headers === "*" &&
        v.expose === "ETag" &&
        !v.age &&
        command`granary bucket cors ${b.name} ${[
          flag("allow", splitList(v.origins).join() || "ORIGIN"),
          flag("methods", methods(v).join()),
        ]}`,
      run: v =>
        updateBucket(b, "POST", "/cors/rules", {
          ID: rule.ID,
          AllowedOrigins: rule.AllowedOrigins ?? splitList(v.origins),
          AllowedMethods: methods(v),
          AllowedHeaders: splitList(v.headers),
          ExposeHeaders: splitList(v.expose),
          MaxAgeSeconds: v.age ? Number(v.age) : undefined,
        }),
    },
  );
}

// setting: encryption
function encryption(b) {
  const verb = b.block_sse_c ? "Allow" : "Block";
  const change = () =>
    confirmChange(
      `${verb} SSE-C in ${b.name}?`,
      "An object that is uploaded with SSE-C cannot be read without the client's key. Existing objects do not change.",
      verb,
      command`granary bucket encryption ${b.name} ${b.block_sse_c ? "--allow-sse-c" : "--block-sse-c"}`,
      () => updateBucket(b, "PUT", "/encryption", { block_sse_c: !b.block_sse_c }),
    );
  return setting(
    "SSE-C",
    "Encryption with keys that clients provide.",
    b.block_sse_c ? "Blocked" : "Allowed",
    action(verb, change),
  );
}
