// The bucket settings that protect and expire data.

import { get, hasScope, path } from "./api.js";
import {
  action,
  adminNotice,
  confirmChange,
  flag,
  items,
  numberField,
  optionalField,
  setting,
  settingDialog,
  updateBucket,
} from "./settings.js";
import {
  badge,
  capitalize,
  checkbox,
  command,
  dropdown,
  field,
  formDialog,
  formatDuration,
  formatSize,
  h,
  pluralize,
} from "./ui.js";

export const protectionSettings = async b => [
  versioning(b),
  objectLock(b),
  maxRetention(b),
  lifecycle(b),
  await replication(b),
];

// setting: versioning
function versioning(b) {
  const enabled = b.versioning === "enabled",
    verb = enabled ? "Suspend" : "Enable";
  const change = () =>
    confirmChange(
      `${verb} versioning in ${b.name}?`,
      enabled
        ? "Versions that were written while it was enabled are kept. Any other is lost when its key is next written."
        : "Old versions use space until a lifecycle rule removes them. Versioning can later only be suspended.",
      verb,
      command`granary bucket versioning ${b.name} ${enabled ? "--suspend" : "--enable"}`,
      () => updateBucket(b, "PUT", "/versioning", { enabled: !enabled }),
    );
  return setting(
    "Versioning",
    "Keeps overwritten and deleted objects.",
    [capitalize(b.versioning), b.object_lock && h("small", "Object lock requires it.")],
    !b.object_lock && action(verb, change),
  );
}

const nameOfGrantee = g => (g.key.includes("/") ? g.key.replace("/", " ") : "key " + (g.key_name ?? g.key));

// restrictGrantee leaves a key what an application needs, and takes away what could destroy a locked bucket.
async function restrictGrantee(b, g) {
  await updateBucket(b, "POST", "/deny", { key: g.key, owner: true });
  await updateBucket(b, "POST", "/deny", { key: g.key, delete_versions: true }).catch(error => {
    if (!["no_such_key", "key_expired"].includes(error.code)) throw error; // such a key can destroy nothing
  });
}

const restrictionCommands = (b, g) => [
  g.owner && command`granary bucket deny ${b.name} --key ${g.key} --owner`,
  command`granary bucket deny ${b.name} --key ${g.key} --delete-versions`,
];

const restrictionEffect =
  "A restricted key can still read, write and delete objects. It cannot destroy their versions or change settings. " +
  "A program that deletes versions itself, such as Veeam, cannot work with it.";

// The grants are read anew, because a refresh keeps a part of the page that looks the same. A deleted or expired key
// needs no restriction, and cannot get one.
async function editObjectLock({ name }) {
  const [b, keys] = await Promise.all([get(path`buckets/${name}`), get("keys")]);
  const hasExpired = k => k.expires && new Date(k.expires) < new Date(),
    isInUse = g => g.key.includes("/") || keys.some(k => k.id === g.key && !hasExpired(k)),
    candidates = b.object_lock ? [] : b.grants.filter(g => (g.owner || g.write) && isInUse(g)),
    chosen = v => candidates.filter(g => v["restrict " + g.key]);
  const cliCommand = v => [
    chosen(v).map(g => restrictionCommands(b, g)),
    command`granary bucket lock ${b.name} ${v.mode ? flag(v.mode, v.days, "d") : "--no-default-retention"}`,
  ];

  // The node decides whether a change is irreversible, and describes it. The keys are restricted before the lock is
  // set, so that an interruption cannot leave a bucket that only looks safe.
  async function run(v) {
    const retention = v.mode ? { mode: v.mode, days: Number(v.days) } : {};
    await updateBucket(b, "PUT", "/object-lock", retention).catch(error => {
      if (error.code !== "confirmation_required") throw error;
      formDialog(`Lock ${b.name}?`, h("p", capitalize(error.message) + "."), {
        submitLabel: "Lock permanently",
        kind: "danger",
        cliCommand: () => cliCommand(v),
        async run() {
          for (const g of chosen(v)) await restrictGrantee(b, g);
          await updateBucket(b, "PUT", "/object-lock", { ...retention, confirm: true });
        },
      });
    });
  }
  const modes = [
    ["governance", "Governance"],
    ["compliance", "Compliance"],
    ["", "None"],
  ];
  const renderFields = ({ object_lock, default_retention: { mode = "", days, years } = {} }) => [
    !object_lock && h("p", "Object lock also enables versioning. Neither can be disabled again."),
    h("p", "The retention applies only to versions that are written from now on. Existing versions do not get it."),
    dropdown("Default retention of new versions", "mode", modes, object_lock ? mode : "governance"),
    h("small", "A key with the owner permission can override governance mode. Nobody can override compliance mode."),
    numberField("Retention in days", "days", days ?? (years ? 365 * years : 30)),
    candidates.map(g => checkbox("Restrict " + nameOfGrantee(g), "restrict " + g.key, { checked: true })),
    candidates.length && h("small", restrictionEffect),
  ];
  settingDialog(b, "Object lock for " + b.name, renderFields, { cliCommand, run });
}

// setting: object-lock
function objectLock(b) {
  const { mode, days, years } = b.default_retention ?? {};
  const restrict = g =>
    confirmChange(`Restrict ${nameOfGrantee(g)}?`, restrictionEffect, "Restrict", restrictionCommands(b, g), () =>
      restrictGrantee(b, g),
    );
  const ownerRow = g => [
    badge("warn", `${capitalize(nameOfGrantee(g))} can weaken this lock, so keep it away from applications.`),
    action("Restrict", () => restrict(g)),
  ];
  const retention = mode
    ? `${capitalize(mode)} mode for ${years ? pluralize(years, "year") : pluralize(days, "day")}`
    : "Enabled, without a default retention";
  return setting(
    "Object lock",
    "Prevents the deletion of versions for a time.",
    b.object_lock ? [h("div", retention), items(b.grants.filter(g => g.owner).map(ownerRow))] : "Off",
    action(b.object_lock ? "Edit" : "Enable", () => editObjectLock(b)),
  );
}

// setting: max-retention
function maxRetention(b) {
  const edit = () =>
    settingDialog(
      b,
      "Maximum retention in " + b.name,
      bucket => numberField("Days; empty for the cluster's maximum", "days", bucket.max_retention_days),
      {
        cliCommand: v => command`granary object-lock limit ${v.days ? v.days + "d" : "0"} --bucket ${b.name}`,
        run: v => updateBucket(b, "PUT", "/max-retention", { max_retention_days: Number(v.days) }),
      },
    );
  return setting(
    "Maximum retention",
    "Limits how long clients can lock a version.",
    b.max_retention_days ? pluralize(b.max_retention_days, "day") : "The cluster's maximum",
    action("Edit", edit),
  );
}

const noCodeNotice = "Erasure coding saves no space yet, because the layout has no erasure code.";

// setting: lifecycle
function lifecycle(b) {
  const remove = rule =>
    confirmChange(
      "Remove this lifecycle rule?",
      describeRule(rule),
      "Remove",
      command`granary bucket lifecycle ${b.name} --remove ${rule.id}`,
      () => updateBucket(b, "POST", "/lifecycle/remove", { id: rule.id }),
    );
  return setting(
    "Lifecycle rules",
    "Delete or erasure-code old data automatically, once a day.",
    items(
      (b.lifecycle ?? []).map(rule => [
        [
          describeRule(rule),
          !b.erasure_coding && (rule.transitions || rule.noncurrent_transitions) && badge("warn", noCodeNotice),
        ],
        action("Edit", () => editRule(b, rule)),
        action("Remove", () => remove(rule)),
      ]),
      "None",
    ),
    action("Add rule", () => editRule(b)),
  );
}

function describeRule(r) {
  const after = days => "after " + pluralize(days, "day");
  const actions = [
    r.days && "objects " + after(r.days),
    r.date && `objects from ${new Date(1000 * r.date).toISOString().slice(0, 10)} on`,
    r.noncurrent_days &&
      `old versions ${after(r.noncurrent_days)}${r.keep_noncurrent ? `, except the newest ${r.keep_noncurrent}` : ""}`,
    r.expire_delete_markers && "delete markers without versions",
    r.abort_upload_days && "unfinished uploads " + after(r.abort_upload_days),
  ];
  const day = seconds => new Date(1000 * seconds).toISOString().slice(0, 10);
  const move = what => t =>
    `${what} to ${t.class} ${t.date ? `from ${day(t.date)} on` : t.days ? after(t.days) : "at once"}` +
    (t.keep ? `, except the newest ${t.keep}` : "");
  const moves = [
    ...(r.transitions ?? []).map(move("objects")),
    ...(r.noncurrent_transitions ?? []).map(move("old versions")),
  ];
  const deletions = actions.filter(Boolean);
  const filters = [
    r.prefix && "with the prefix " + r.prefix,
    ...(r.tags ?? []).map(t => `tagged ${t.key}=${t.value}`),
    r.min_size_bytes && "of at least " + formatSize(r.min_size_bytes),
    r.max_size_bytes && "of at most " + formatSize(r.max_size_bytes),
  ].filter(Boolean);
  return [
    [moves.length && "Moves " + moves.join("; "), deletions.length && "Deletes " + deletions.join("; ")]
      .filter(Boolean)
      .join(". ") + " ",
    r.disabled && badge("plain", "disabled"),
    h("small", filters.length ? "Objects " + filters.join(", ") : "All objects"),
  ];
}

// saveRule stores a rule, but first asks for confirmation if it would delete existing objects.
async function saveRule(b, rule) {
  const previous = b.lifecycle?.find(r => r.id === rule.id) ?? null;
  const run = () => updateBucket(b, "POST", "/lifecycle/edit", { ...rule, previous });
  const { warning } = await updateBucket(b, "POST", "/lifecycle/preview", rule);
  if (!warning) return run();
  formDialog(`Delete existing objects in ${b.name}?`, [h("p", describeRule(rule)), h("p", capitalize(warning) + ".")], {
    submitLabel: "Save and delete",
    kind: "danger",
    run,
  });
}

// editRule adds or changes a rule. It keeps the filters and the date that only S3 clients can set.
function editRule(b, rule) {
  const r = rule ?? {},
    numbers = ["days", "noncurrent_days", "keep_noncurrent", "abort_upload_days"];
  // The form shows the days of a rule's first transition. The transitions are replaced only if that is edited.
  const shown = name => (r[name]?.length && !r[name][0].date ? String(r[name][0].days ?? 0) : "");
  const transitions = (name, v) =>
    v[name] === shown(name)
      ? r[name]
      : v[name] === ""
        ? []
        : [{ class: r[name]?.[0]?.class ?? "STANDARD_IA", keep: r[name]?.[0]?.keep, days: Number(v[name]) }];
  const transitionFlag = (option, name, v) =>
    v[name] !== shown(name) && flag(option, v[name] === "" ? "never" : Number(v[name]) ? v[name] + "d" : "now");
  const transitionField = (label, name) => numberField(label, name, shown(name), { min: 0 });
  // A new rule must not replace one that has the same prefix.
  const idFor = ({ prefix }) => {
    const base = `expire ${prefix}`.trim();
    for (let n = 1, id = base; ; id = `${base} (${++n})`) if (!b.lifecycle?.some(o => o.id === id)) return r.id ?? id;
  };
  formDialog(
    rule ? "Edit lifecycle rule" : "New lifecycle rule",
    [
      optionalField("Prefix, such as logs/; empty for all objects", "prefix", r.prefix),
      h(
        "div.fields",
        numberField("Delete objects after (days)", "days", r.days),
        numberField("Abort uploads after (days)", "abort_upload_days", r.abort_upload_days),
        numberField("Delete old versions after (days)", "noncurrent_days", r.noncurrent_days),
        numberField("Old versions and delete markers to keep anyway", "keep_noncurrent", r.keep_noncurrent),
        transitionField("Erasure-code objects after (days)", "transitions"),
        transitionField("Erasure-code old versions after (days)", "noncurrent_transitions"),
      ),
      !b.erasure_coding && h("small", noCodeNotice),
      checkbox("Remove delete markers that have no versions left", "markers", { checked: r.expire_delete_markers }),
      rule && checkbox("Disable this rule", "disabled", { checked: r.disabled }),
      h(
        "small",
        "The rule also applies to existing objects. ",
        b.versioning === "enabled" ? "A deleted object becomes an old version." : "Its deletions can be permanent.",
      ),
    ],
    {
      submitLabel: "Save",
      cliCommand: v =>
        command`granary bucket lifecycle ${b.name} ${[
          flag("id", idFor(v) !== `expire ${v.prefix}`.trim() && idFor(v)),
          // Without --prefix, the command would keep the rule's old prefix.
          flag("prefix", v.prefix) || (idFor(v) !== "expire" && "--prefix="),
          flag("expire", v.days, "d"),
          flag("expire-noncurrent", v.noncurrent_days, "d"),
          flag("keep-noncurrent", v.keep_noncurrent),
          flag("abort-uploads", v.abort_upload_days, "d"),
          transitionFlag("transition", "transitions", v),
          transitionFlag("transition-noncurrent", "noncurrent_transitions", v),
          v.markers && "--expire-delete-markers",
        ]}`,
      run: v =>
        saveRule(b, {
          ...r,
          ...Object.fromEntries(numbers.map(name => [name, Number(v[name])])),
          transitions: transitions("transitions", v),
          noncurrent_transitions: transitions("noncurrent_transitions", v),
          id: idFor(v),
          prefix: v.prefix,
          expire_delete_markers: Boolean(v.markers),
          disabled: Boolean(v.disabled),
        }),
    },
  );
}

// setting: replication
async function replication(b) {
  const to = b.replication;
  const disable = () =>
    confirmChange(
      `Stop replicating ${b.name}?`,
      "The destination keeps its objects.",
      "Stop",
      command`granary bucket replicate ${b.name} --disable`,
      () => updateBucket(b, "DELETE", "/replication"),
    );
  return setting(
    "Replication",
    "Keeps a copy in another S3 store.",
    [
      to
        ? [
            h("code", `${to.endpoint}/${to.bucket}/${to.prefix ?? ""}`),
            h("small", to.deletions ? "Deletions are replicated." : "Deletions are not replicated."),
            await get(path`buckets/${b.name}/replication`).then(
              ({ state }) => state && describeBacklog(state),
              error => badge("warn", "The state is unknown: " + error.message),
            ),
          ]
        : "Off",
      adminNotice(),
    ],
    action(to ? "Edit" : "Set up", () => editReplication(b), "admin"),
    to && action("Stop", disable, "admin"),
  );
}

const describeBacklog = s => [
  s.error
    ? badge("bad", "Stopped: " + s.error)
    : s.listing
      ? badge("plain", `Copying existing objects: ${s.listed ?? 0} listed`)
      : s.pending
        ? badge(
            s.failed ? "warn" : "plain",
            `${pluralize(s.pending, "change")} waiting, the oldest for ${formatDuration(s.lag_seconds)}`,
          )
        : badge("good", "Up to date"),
  hasScope("keys") && s.pending_keys.filter(k => k.error).slice(0, 3).map(k => h("small", `${k.key}: ${k.error}`)),
  s.items_error && badge("warn", "K2V items: " + s.items_error),
  s.unsupported && h("small", "The destination does not keep: " + s.unsupported.join(", ")),
];

const editReplication = b =>
  settingDialog(
    b,
    "Replicate " + b.name,
    ({ replication: to = {} }) => [
      field("Endpoint URL", "endpoint", { type: "url", value: to.endpoint, placeholder: "https://s3.example.org" }),
      h(
        "div.fields",
        field("Existing bucket there", "bucket", { value: to.bucket ?? b.name }),
        optionalField("Region", "region", to.region, { placeholder: "us-east-1" }),
        field("Access key ID", "key", { value: to.key }),
        field("Secret access key", "secret", { type: "password", autocomplete: "new-password" }),
      ),
      optionalField("Prefix to add to all keys", "prefix", to.prefix),
      optionalField("K2V endpoint, to replicate items too", "k2v_endpoint", to.k2v_endpoint, { type: "url" }),
      checkbox("Replicate deletions", "deletions", { checked: to.deletions }),
      checkbox("Replicate keys with . or .. segments", "dots", { checked: to.allow_dot_segments }),
    ],
    {
      submitLabel: "Test and save",
      cliCommand: v =>
        command`granary bucket replicate ${b.name} ${v.endpoint || "URL"} ${[
          ["bucket", "key", "region", "prefix"].map(name => flag(name, v[name])),
          flag("k2v-endpoint", v.k2v_endpoint),
          v.deletions && "--deletions",
          v.dots && "--allow-dot-segments",
        ]}`,
      run: ({ deletions, dots, ...v }) =>
        updateBucket(b, "PUT", "/replication", {
          ...v,
          deletions: Boolean(deletions),
          allow_dot_segments: Boolean(dots),
        }),
    },
  );
