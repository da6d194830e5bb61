// The bucket page, with one tab for the objects and one for the settings.

import { callAPI, get, hasScope, path } from "./api.js";
import { bucketBadges, formatBucketSize } from "./buckets.js";
import { objectBrowser } from "./objects.js";
import { accessSettings } from "./settings-access.js";
import { generalSettings } from "./settings-general.js";
import { protectionSettings } from "./settings-protection.js";
import { button, command, formDialog, h, pageHeader, pluralize, scopeNotice, section, tabs } from "./ui.js";

export default async function (params) {
  const [b, keys] = await Promise.all([get(path`buckets/${params.name}`), get("keys")]);
  const url = path`#bucket?name=${b.name}`,
    showSettings = params.tab === "settings";
  return [
    pageHeader(
      b.name,
      h(
        "div.row",
        h("small", b.usage ? `${pluralize(b.usage.objects, "object")} · ${formatBucketSize(b)}` : b.usage_error),
        bucketBadges(b),
      ),
      showSettings && hasScope("keys") && button("Delete bucket", () => deleteBucket(b)),
    ),
    tabs("Bucket", ["Objects", url, !showSettings], ["Settings", url + "&tab=settings", showSettings]),
    await (showSettings ? settingsTab(b, keys) : objectsTab(b, keys, params)),
  ];
}

function objectsTab(b, keys, params) {
  if (!hasScope("keys")) return scopeNotice("keys", "Browsing objects");
  // Sign S3 requests with the unexpired key that has the most permissions, preferring the owner.
  const rank = g => 4 * g.read + 2 * g.write + (g.key === b.owner);
  const signer = b.grants
    .filter(g => !g.key.includes("/")) // users, groups and roles have no secret to sign with
    .toSorted((x, y) => rank(y) - rank(x))
    .map(g => keys.find(k => k.id === g.key) ?? { id: g.key })
    .find(k => !k.expires || new Date(k.expires) > Date.now());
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
