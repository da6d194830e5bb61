// The bucket settings that control access.

import { describeAccess, findAccess, inactiveBadge, mayRead } from "./access.js";
import { get, path } from "./api.js";
import { chooseSigner, grantedPermissions, keyOptions, permissions } from "./buckets.js";
import { principalLink } from "./keys.js";
import { loopbackWarning } from "./preview.js";
import { BucketClient } from "./s3.js";
import {
  action,
  confirmChange,
  describePrefix,
  flag,
  folderPrefix,
  items,
  numberField,
  optionalField,
  readFolder,
  setting,
  settingDialog,
  splitList,
  updateBucket,
} from "./settings.js";
import { badge, capitalize, checkbox, command, dropdown, field, formDialog, h } from "./ui.js";

export const accessSettings = (b, keys, status) => [
  grants(b, keys),
  publicAccess(b, keys, status),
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
      principalLink(g.key, g.key_name),
      ": " + grantedPermissions(g).join(", "),
      g.prefix && [" in ", describePrefix(g.prefix)],
      inactiveBadge(keys.find(k => k.id === g.key)?.inactive_reason),
    ],
    action("Revoke", () => changeGrant(b, "deny", [[g.key, g.key_name ?? g.key]], g)),
  ];
  const grant = async () => {
    const [identities, currentKeys] = await Promise.all([get("identities"), get("keys")]),
      people = identities.map(i => [i.id, i.id.replace("/", " ")]);
    changeGrant(b, "allow", [["", "Choose…"], ...keyOptions(currentKeys), ...people], { read: true });
  };
  return setting(
    "Permissions",
    "The access keys and people that can use the bucket.",
    items([...b.grants, ...(b.prefix_grants ?? [])].map(row), "No key has access to this bucket."),
    action("Grant access", grant),
  );
}

const permissionLabels = {
  read: "Read: get and list objects",
  write: "Write: put and delete objects",
  owner: "Owner: delete the bucket and change its permissions",
};

function changeGrant(b, change, options, preselected) {
  const verb = change === "allow" ? "Grant" : "Revoke",
    prefixOf = v => preselected.prefix ?? folderPrefix(v.folder ?? "");
  const flags = v => [
    flag("key", v.key || "KEY"),
    grantedPermissions(v).map(p => "--" + p),
    flag("prefix", prefixOf(v)),
  ];
  formDialog(
    `${verb} access to ${b.name}`,
    [
      dropdown("Key or person", "key", options),
      permissions.map(p => checkbox(permissionLabels[p], p, { checked: preselected[p] })),
      change === "allow" && optionalField("Folder; empty for the whole bucket", "folder"),
    ],
    {
      submitLabel: verb,
      cliCommand: v =>
        change === "allow"
          ? command`granary bucket allow ${b.name} ${flags(v)}`
          : command`granary bucket deny ${b.name} ${flags(v)}`,
      run(v) {
        if (!v.key) throw new Error("Choose a key or a person.");
        return updateBucket(b, "POST", "/" + change, {
          key: v.key,
          prefix: preselected.prefix ?? readFolder(v.folder ?? ""),
          ...Object.fromEntries(grantedPermissions(v).map(p => [p, true])),
        });
      },
    },
  );
}

function makePublic(b, keys) {
  const folderField = field("Folder", "folder"),
    prefixOf = v => !v.all && (folderPrefix(v.folder ?? "") || "FOLDER");
  const cliCommand = v => command`granary bucket public ${b.name} ${[flag("prefix", prefixOf(v)), v.list && "--list"]}`;
  async function run(v) {
    const prefix = readFolder(v.folder ?? ""),
      signer = chooseSigner(b, keys),
      publish = () => updateBucket(b, "POST", "/public", { prefix, list: Boolean(v.list) });
    const findObject = () => new BucketClient(b.name, signer.id).first(prefix).catch(() => null);
    if (!prefix || (signer && (await findObject()))) return publish();
    const text = "No object was found there, so check the spelling. Whatever is stored there later will be public.";
    confirmChange(`Publish the empty folder ${prefix}?`, text, "Publish anyway", cliCommand(v), publish);
  }
  formDialog(
    "Allow public access to " + b.name,
    [
      h("p", "Anyone who can reach the S3 endpoint can then read these objects, without a key."),
      folderField,
      checkbox("Publish the whole bucket instead", "all", {
        onchange: event => (folderField.control.disabled = event.target.checked),
      }),
      checkbox("Also let anyone list the objects", "list"),
    ],
    { submitLabel: "Make public", cliCommand, run },
  );
}

// revokePublicAccess removes the statements for one prefix or, without one, all public access.
async function revokePublicAccess(b, prefix) {
  const body = prefix === undefined ? { all: true } : { prefix },
    left = await get(path`buckets/${b.name}/private/preview?` + new URLSearchParams(body)),
    inherited = findAccess(left, prefix ?? ""),
    remaining = left.filter(a => a.rules && (a === inherited || a.prefix.startsWith(prefix ?? "")));
  const subject = body.all ? "all objects, and ACLs will be disabled" : describePrefix(prefix);
  formDialog(
    "Revoke public access?",
    remaining.length
      ? [badge("warn", "Other rules keep access open:"), remaining.map(a => describeAccess("Anyone", a))]
      : h("p", "Requests without a key will be denied for ", subject, "."),
    {
      submitLabel: "Revoke",
      cliCommand: () => prefix !== "" && command`granary bucket private ${b.name} ${flag("prefix", prefix)}`,
      run: () => updateBucket(b, "POST", "/private", body),
    },
  );
}

// setting: policy
function publicAccess(b, keys, status) {
  const access = b.public_access ?? [],
    published = (b.public_prefixes ?? []).map(p => p.prefix),
    endpoint = status.console.s3_url;
  const address = prefix => `${endpoint}/${b.name}/${prefix.split("/").map(encodeURIComponent).join("/")}`,
    revokeAction = prefix => published.includes(prefix) && action("Revoke", () => revokePublicAccess(b, prefix));
  const effective = access.map(a => [
    [describeAccess("Anyone", a), mayRead(access, a.prefix) && h("small", `Each file is at ${address(a.prefix)}FILE`)],
    revokeAction(a.prefix),
  ]);
  const withoutEffect = published
    .filter(prefix => !access.some(a => a.prefix === prefix))
    .map(p => [h("small", "The rule for ", describePrefix(p), " changes nothing now."), revokeAction(p)]);
  return setting(
    "Public access",
    "What anyone can do without a key.",
    [
      !access.length && h("div", "None"),
      items([...effective, ...withoutEffect]),
      access.length && loopbackWarning(endpoint),
    ],
    action("Make public", () => makePublic(b, keys)),
    (access.length || b.public) && action("Revoke all", () => revokePublicAccess(b)),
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
    settingDialog(
      b,
      "Block public access to " + b.name,
      bucket => names.map(name => checkbox(blockOptions[name], name, { checked: bucket.public_access_block?.[name] })),
      {
        cliCommand(v) {
          const choice = { 0: "--disable", [names.length]: "--enable" }[Object.keys(v).length];
          return choice && command`granary bucket block-public ${b.name} ${choice}`;
        },
        run: v =>
          updateBucket(b, "PUT", "/public-access-block", Object.fromEntries(names.map(n => [n, Boolean(v[n])]))),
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
    settingDialog(
      b,
      "ACLs in " + b.name,
      bucket => [
        checkbox("Let S3 clients make objects public with the ACL public-read", "enabled", { checked: bucket.acls }),
        checkbox("Let anyone list the bucket", "list", { checked: bucket.public_list }),
      ],
      {
        cliCommand: v =>
          command`granary bucket acls ${b.name} ${v.enabled ? ["--enable", v.list && "--public-list"] : "--disable"}`,
        run: v => save({ enabled: Boolean(v.enabled), public_list: Boolean(v.enabled && v.list) }),
      },
    );
  // The node decides whether existing objects may become public, and says why.
  const save = change =>
    updateBucket(b, "PUT", "/acls", change).catch(error => {
      if (error.code !== "confirmation_required") throw error;
      formDialog(`Enable ACLs in ${b.name}?`, h("p", capitalize(error.message) + "."), {
        submitLabel: "Enable ACLs",
        kind: "danger",
        cliCommand: () => command`granary bucket acls ${b.name} --enable ${change.public_list && "--public-list"}`,
        run: () => updateBucket(b, "PUT", "/acls", { ...change, confirm: true }),
      });
    });
  return setting(
    "ACLs",
    "Let clients publish single objects.",
    b.acls ? "Enabled" + (b.public_list ? ", and the bucket's own is public-read" : "") : "Disabled",
    action("Edit", edit),
  );
}

// setting: website
function website(b, status) {
  const site = b.website,
    { BlockPublicPolicy, RestrictPublicBuckets } = b.public_access_block ?? {},
    canPublish = !b.public && !BlockPublicPolicy && !RestrictPublicBuckets;
  const edit = () =>
    formDialog(
      "Website of " + b.name,
      [
        field("Index document", "index", { value: site?.index ?? "index.html" }),
        optionalField("Error document", "error", site?.error),
        canPublish && checkbox("Make the whole bucket public, so that visitors can read it", "public"),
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
          !b.public_access && !site.redirect_all && badge("warn", "No object is public"),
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
function editCORSRule(b, shownRule) {
  const methods = v => corsMethods.filter(m => v[m]),
    origins = shownRule.AllowedOrigins,
    findRule = bucket => bucket.CORSRules?.find(r => r.AllowedOrigins.join() === origins?.join());
  const renderFields = rule => [
    field("Origins, such as https://example.org", "origins", {
      value: origins?.join(", "),
      readonly: Boolean(origins),
    }),
    h(
      "div.row",
      { role: "group", "aria-label": "Methods" },
      corsMethods.map(m => checkbox(m, m, { checked: rule.AllowedMethods.includes(m) })),
    ),
    optionalField("Allowed request headers", "headers", rule.AllowedHeaders?.join(", ")),
    optionalField("Response headers that scripts can read", "expose", rule.ExposeHeaders?.join(", ")),
    numberField("Seconds for which browsers cache the rule", "age", null, { min: 0, value: rule.MaxAgeSeconds }),
  ];
  settingDialog(
    b,
    "CORS rule of " + b.name,
    bucket => renderFields(bucket === b ? shownRule : (findRule(bucket) ?? shownRule)),
    {
      // The command has no flags for the other fields.
      cliCommand: v =>
        v.headers === "*" &&
        v.expose === "ETag" &&
        !v.age &&
        command`granary bucket cors ${b.name} ${[
          flag("allow", splitList(v.origins).join() || "ORIGIN"),
          flag("methods", methods(v).join()),
        ]}`,
      run(v, current) {
        if (origins && !findRule(current)) throw new Error("Somebody has removed this rule meanwhile.");
        return updateBucket(b, "POST", "/cors/rules", {
          ID: shownRule.ID,
          AllowedOrigins: origins ?? splitList(v.origins),
          AllowedMethods: methods(v),
          AllowedHeaders: splitList(v.headers),
          ExposeHeaders: splitList(v.expose),
          MaxAgeSeconds: v.age ? Number(v.age) : undefined,
        });
      },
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
