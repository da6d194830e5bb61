// The bucket page, with one tab for the objects and one for the settings.

import { callAPI, get, hasScope, path } from "./api.js";
import { bucketBadges, chooseSigner, formatBucketSize } from "./buckets.js";
import { showSecret } from "./keys.js";
import { objectBrowser } from "./objects.js";
import { accessSettings } from "./settings-access.js";
import { generalSettings } from "./settings-general.js";
import { protectionSettings } from "./settings-protection.js";
import {
  button,
  command,
  displayName,
  formDialog,
  formatSize,
  h,
  joinNames,
  pageHeader,
  pluralize,
  scopeNotice,
  section,
  tabs,
} from "./ui.js";

export default async function (params) {
  const [b, keys] = await Promise.all([get(path`buckets/${params.name}`), get("keys")]);
  const url = path`#bucket?name=${b.name}`,
    showSettings = params.tab === "settings";
  return [
    pageHeader(
      b.name,
      h(
        "div.row",
        h("small", b.usage ? describeUsage(b) : b.usage_error),
        bucketBadges(b),
      ),
      showSettings && hasScope("keys") && button("Delete bucket", () => deleteBucket(b)),
    ),
    newKeyCard(keys.find(k => k.id === params.new_key)),
    tabs("Bucket", ["Objects", url, !showSettings], ["Settings", url + "&tab=settings", showSettings]),
    await (showSettings ? settingsTab(b, keys) : objectsTab(b, keys, params)),
  ];
}

// describeUsage also names the parts of the size that a listing does not show.
function describeUsage(b) {
  const { objects, uploads, upload_bytes, item_bytes, old_version_bytes, trash_bytes, charged_bytes } = b.usage;
  const parts = [
    old_version_bytes && !trash_bytes && `${formatSize(old_version_bytes)} of old versions`,
    uploads && `${formatSize(upload_bytes)} in ${pluralize(uploads, "unfinished upload")}`,
    item_bytes && `${formatSize(item_bytes)} of K2V items`,
    charged_bytes && "metadata",
  ].filter(Boolean);
  return `${pluralize(objects, "object")} · ${formatBucketSize(b)}${parts.length ? ", with " + joinNames(parts) : ""}`;
}

const newKeyCard = key =>
  key &&
  hasScope("keys") &&
  h(
    "div.card",
    h(
      "div.spread",
      h("p", `An application reaches this bucket with its new access key, ${displayName(key)}.`),
      button("Show secret", () => get(path`keys/${key.id}/secret`).then(showSecret)),
    ),
  );

function objectsTab(b, keys, params) {
  if (!hasScope("keys")) return scopeNotice("keys", "Browsing objects");
  const signer = chooseSigner(b, keys);
  return signer
    ? objectBrowser(b, signer, params)
    : h("p.empty", "To browse objects, grant access to a key in the settings.");
}

async function settingsTab(b, keys) {
  const [status, protection, general] = await Promise.all([
    get("status?brief"),
    protectionSettings(b),
    generalSettings(b),
  ]);
  return [
    section("Data protection", command`granary bucket info ${b.name}`, h("div.settings", protection)),
    section("Access", null, h("div.settings", accessSettings(b, keys, status))),
    section("General", null, h("div.settings", general)),
  ];
}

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
