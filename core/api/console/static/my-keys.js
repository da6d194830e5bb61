// The page "Connect an app": the access keys of the person who has signed in.

import { inactiveBadge } from "./access.js";
import { callAPI, get, path } from "./api.js";
import { showAppSettings } from "./app-settings.js";
import { loadUsage } from "./my-usage.js";
import { button, dropdown, field, formDialog, h, pageHeader, table, timeLabel } from "./ui.js";

export default async function () {
  const [keys, account] = await Promise.all([get("my/keys"), get("my/account")]);
  return [
    pageHeader(
      "Connect an app",
      h("small", "A key gives an app the same access to files as you have. Create one for each device."),
      button("New key", createKey, "primary"),
    ),
    !account.password && h("p", "Your keys and links pause if you do not sign in here for 90 days."),
    table(
      ["Device", "ID", "Created", "Expires", ""],
      keys.map(k => [
        h("div", k.name || k.id, inactiveBadge(k.inactive_reason)),
        h("code", k.id),
        timeLabel(k.created),
        k.expires ? timeLabel(k.expires) : "never",
        h("div.row", button("Revoke", () => revokeKey(k), "link")),
      ]),
      "No apps are connected. Choose New key to get the settings for rclone, restic or another app.",
    ),
  ];
}

async function createKey() {
  const [account, buckets, usage] = await Promise.all([get("my/account"), get("my/buckets"), loadUsage()]);
  // The private place is preselected, so that a backup does not end up in a shared one by accident.
  const folders = buckets.flatMap(b => b.folders.map(prefix => `${b.name}/${prefix}`)),
    privatePlace = usage.find(u => u.bucket && u.owner === account.user);
  formDialog(
    "New key",
    [
      field("Name of the device", "name", { placeholder: "laptop" }),
      folders.length > 1 &&
        dropdown("Store files in", "folder", folders.map(f => [f, f]), privatePlace && privatePlace.bucket + "/"),
      dropdown("Valid for", "days", [
        [0, "No expiry"],
        [30, "30 days"],
        [365, "1 year"],
      ]),
      h("small", "The secret is shown only once."),
    ],
    {
      submitLabel: "Create",
      run: async ({ name, days, folder = folders[0] ?? "BUCKET/" }) => ({
        key: await callAPI("POST", "my/keys", { name: name.trim(), valid_seconds: days * 86400 }),
        folder,
      }),
      show: ({ key, folder }) => showAppSettings(key, account, folder),
      undo: ({ key }) => callAPI("DELETE", path`my/keys/${key.id}`),
    },
  );
}

const revokeKey = key =>
  formDialog(`Revoke key ${key.name || key.id}?`, h("p", "Apps that use it lose their access. Your files are kept."), {
    submitLabel: "Revoke",
    kind: "danger",
    run: () => callAPI("DELETE", path`my/keys/${key.id}`),
  });
