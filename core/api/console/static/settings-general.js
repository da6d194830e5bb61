// The bucket settings for limits, reads, events, tags and aliases.

import { get, hasScope, path } from "./api.js";
import { readSize, toLowerName } from "./input.js";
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
  transitionClasses,
  updateBucket,
} from "./settings.js";
import {
  badge,
  capitalize,
  checkbox,
  command,
  copyDialog,
  dropdown,
  field,
  formDialog,
  formatDuration,
  formatSize,
  h,
  pluralize,
} from "./ui.js";

export const generalSettings = async b => [
  quota(b),
  consistency(b),
  storageClass(b),
  offlineReads(b),
  await notifications(b),
  tags(b),
  aliases(b),
  readThrough(b),
];

// setting: quota
function quota(b) {
  const size = b.quota_bytes ? formatSize(b.quota_bytes) : "";
  const edit = () =>
    formDialog(
      "Quota for " + b.name,
      [
        optionalField("Size, such as 500G; empty for no limit", "size", size),
        numberField("Objects; empty for no limit", "objects", b.quota_objects),
      ],
      {
        submitLabel: "Save",
        cliCommand: v =>
          command`granary bucket quota ${b.name} ${[
            flag("size", v.size.replace(" ", "") || "0"),
            flag("objects", v.objects || "0"),
          ]}`,
        async run(v) {
          // Only edited limits are sent: the size is shown rounded, and somebody else may have changed the other.
          const edited = {};
          if (v.size !== size) edited.quota_bytes = await readSize("Size", v.size);
          if (Number(v.objects) !== (b.quota_objects ?? 0)) edited.quota_objects = Number(v.objects);
          if (Object.keys(edited).length) await updateBucket(b, "PUT", "/quota", edited);
        },
      },
    );
  return setting(
    "Quota",
    "Limits the size of the bucket.",
    [size, b.quota_objects && pluralize(b.quota_objects, "object")].filter(Boolean).join(" and ") || "None",
    action("Edit", edit),
  );
}

const consistencyLevels = [
  ["monotonic", "Monotonic: reads see every completed write, and never go back"],
  ["read-after-write", "Read-after-write: a read can go back during a write"],
  ["eventual", "Eventual: the fastest, but reads can be stale"],
];

// setting: consistency
function consistency(b) {
  const renderFields = bucket => dropdown("Default level", "level", consistencyLevels, bucket.consistency);
  const edit = () =>
    settingDialog(b, "Consistency of " + b.name, renderFields, {
      cliCommand: v => command`granary bucket consistency ${b.name} ${v.level}`,
      run: v => updateBucket(b, "PUT", "/consistency", v),
    });
  return setting("Consistency", "How current reads must be.", capitalize(b.consistency), action("Edit", edit));
}

// setting: storage-class
function storageClass(b) {
  const describe = name =>
    `${name}: ${name !== "STANDARD" && b.erasure_coding ? "erasure-coded" : "full copies"}`;
  const options = ["STANDARD", "REDUCED_REDUNDANCY", ...transitionClasses].map(name => [name, describe(name)]);
  const edit = () =>
    settingDialog(
      b,
      "Storage class of " + b.name,
      bucket => [
        dropdown("Class of new objects", "class", options, bucket.storage_class),
        h(
          "small",
          b.erasure_coding
            ? "Erasure coding saves space, but can be less durable. A lifecycle rule converts existing objects."
            : "All classes are stored as full copies until the layout has an erasure code.",
        ),
      ],
      {
        cliCommand: v => command`granary bucket storage-class ${b.name} ${v.class}`,
        run: v => updateBucket(b, "PUT", "/storage-class", v),
      },
    );
  return setting("Storage class", "How new objects are stored.", describe(b.storage_class), action("Edit", edit));
}

// setting: offline-reads
function offlineReads(b) {
  const { max_age_seconds: age, listings } = b.offline_reads ?? {};
  const edit = () =>
    settingDialog(
      b,
      "Offline reads of " + b.name,
      ({ offline_reads: reads = {} }) => [
        numberField("Hours after losing contact; empty to disable", "hours", reads.max_age_seconds / 3600, {
          min: 0,
          step: "any",
        }),
        checkbox("Also serve listings. Sync tools may delete files that a stale listing lacks", "listings", {
          checked: reads.listings,
        }),
      ],
      {
        cliCommand: v =>
          command`granary bucket offline-reads ${b.name} ${
            Number(v.hours) ? [flag("max-age", v.hours, "h"), v.listings && "--listings"] : "--disable"
          }`,
        run: v =>
          updateBucket(b, "PUT", "/offline-reads", {
            max_age_seconds: Math.round(3600 * v.hours),
            listings: Boolean(Number(v.hours) && v.listings),
          }),
      },
    );
  return setting(
    "Offline reads",
    "Lets a node that is cut off serve stale data.",
    [age ? `For ${formatDuration(age)}, ${listings ? "with" : "without"} listings` : "Off", adminNotice()],
    action("Edit", edit, "admin"),
  );
}

const eventKinds = [
  ["ObjectCreated:*", "An object is created"],
  ["ObjectRemoved:*", "An object is deleted"],
  ["LifecycleExpiration:*", "An object expires"],
];

// setting: notifications
async function notifications(b) {
  // The full URLs, which may contain tokens, and the delivery states require the keys scope.
  const { destinations = b.notifications ?? [], error } =
    b.notifications && hasScope("keys")
      ? await get(path`buckets/${b.name}/notifications`).catch(error => ({ error }))
      : {};
  const remove = destination =>
    confirmChange(
      "Remove this webhook?",
      `Events that were not yet delivered to ${destination} are discarded.`,
      "Remove",
      command`granary bucket notify ${b.name} ${destination} --disable`,
      () => updateBucket(b, "POST", "/notifications/remove", { destination }),
    );
  const describeRule = r =>
    [r.events.join(", "), r.prefix && "prefix " + r.prefix, r.suffix && "suffix " + r.suffix]
      .filter(Boolean)
      .join("; ");
  const row = ({ url, webhook, rules, state }) => [
    [
      h("code", webhook ?? url),
      rules.map(r => h("small", describeRule(r))),
      state?.error && badge("warn", `${pluralize(state.pending, "event")} waiting: ${state.error}`),
    ],
    !error && action("Remove", () => remove(webhook ?? url), "admin"),
  ];
  return setting(
    "Event notifications",
    "Reports changes to webhooks.",
    [items(destinations.map(row), "None"), error && badge("warn", error.message), adminNotice()],
    action("Add webhook", () => addWebhook(b), "admin"),
  );
}

async function addWebhook(b) {
  const shared = await get("webhooks"),
    events = v => eventKinds.map(([name]) => name).filter(name => v[name]);
  formDialog(
    "New webhook for " + b.name,
    [
      field(shared.length ? "URL, or the name of a shared webhook" : "URL", "target", { list: "webhooks" }),
      h(
        "datalist",
        { id: "webhooks" },
        shared.map(w => h("option", w.name)),
      ),
      eventKinds.map(([name, label]) => checkbox(label, name, { checked: true })),
      h("div.fields", optionalField("Key prefix", "prefix"), optionalField("Key suffix", "suffix")),
    ],
    {
      submitLabel: "Add",
      cliCommand: v =>
        command`granary bucket notify ${b.name} ${v.target || "URL"} ${[
          flag("events", events(v).length < eventKinds.length && events(v).join()),
          flag("prefix", v.prefix),
          flag("suffix", v.suffix),
        ]}`,
      async run(v) {
        const rule = { events: events(v), prefix: v.prefix, suffix: v.suffix };
        if (!rule.events.length) throw new Error("Select at least one kind of event.");
        if (shared.some(w => w.name === v.target)) {
          return updateBucket(b, "PUT", "/notifications/shared", { webhook: v.target, ...rule });
        }
        const { secret } = await updateBucket(b, "PUT", "/notifications", { url: v.target, ...rule });
        copyDialog("Signing secret", "The webhook can verify each notification with this secret.", secret);
      },
    },
  );
}

// setting: tags
function tags(b) {
  const edit = (key, value) =>
    formDialog(
      "Tag of " + b.name,
      [field("Key", "key", { value: key, readonly: Boolean(key) }), optionalField("Value", "value", value)],
      {
        submitLabel: "Save",
        cliCommand: v => command`granary bucket tags ${b.name} ${`${v.key || "KEY"}=${v.value}`}`,
        run: v => updateBucket(b, "POST", "/tags", { set: { [v.key]: v.value } }),
      },
    );
  const remove = key =>
    confirmChange(
      `Remove the tag ${key}?`,
      "The bucket's other tags are kept.",
      "Remove",
      command`granary bucket tags ${b.name} --remove ${key}`,
      () => updateBucket(b, "POST", "/tags", { remove: [key] }),
    );
  const row = ([key, value]) => [
    h("code", `${key}=${value}`),
    action("Edit", () => edit(key, value)),
    action("Remove", () => remove(key)),
  ];
  return setting(
    "Tags",
    "Labels for your own use.",
    items(Object.entries(b.tags ?? {}).map(row), "None"),
    action("Add tag", () => edit()),
  );
}

// setting: aliases
/** @param {{name: string, aliases?: string[]}} b */
function aliases(b) {
  const add = () =>
    formDialog("Alias of " + b.name, [field("Alias", "alias")], {
      submitLabel: "Add",
      cliCommand: v => command`granary bucket alias ${b.name} ${toLowerName(v.alias) || "ALIAS"}`,
      run: v => updateBucket(b, "POST", "/aliases", { alias: toLowerName(v.alias) }),
    });
  const remove = alias =>
    confirmChange(
      `Remove the alias ${alias}?`,
      "Applications and websites that use this name stop working. The bucket keeps its contents.",
      "Remove",
      command`granary bucket unalias ${alias}`,
      () => updateBucket(b, "POST", "/aliases/remove", { alias }),
    );
  const row = alias => [h("code", alias), action("Remove", () => remove(alias))];
  return setting(
    "Aliases",
    "Further names of the bucket, such as the domains of its website.",
    items((b.aliases ?? []).map(row), "None"),
    action("Add alias", add),
  );
}

// setting: read-through
// Only an import enables it, so it is shown only while it is enabled.
function readThrough(b) {
  const source = b.read_through;
  const disable = () =>
    confirmChange(
      `Disable read-through for ${b.name}?`,
      "Objects that have not been imported yet become unreadable here.",
      "Disable",
      command`granary bucket read-through ${b.name} --disable`,
      () => updateBucket(b, "DELETE", "/read-through"),
    );
  return (
    source &&
    setting(
      "Read-through",
      "Fetches missing objects during an import.",
      [h("code", `${source.endpoint}/${source.bucket}`), adminNotice()],
      action("Disable", disable, "admin"),
    )
  );
}
