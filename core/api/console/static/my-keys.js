// The access keys of the person who has signed in.

import { callAPI, get, path } from "./api.js";
import { showCredentials } from "./keys.js";
import { button, dropdown, field, formDialog, h, pageHeader, table, timeLabel } from "./ui.js";

export default async function () {
  const keys = await get("my/keys");
  return [
    pageHeader(
      "Keys",
      h("small", "A key gives an app the same access to files as you have."),
      button("New key", createKey, "primary"),
    ),
    table(
      ["Name", "ID", "Created", "Expires", ""],
      keys.map(k => [
        k.name || k.id,
        h("code", k.id),
        timeLabel(k.created),
        k.expires ? timeLabel(k.expires) : "never",
        h("div.row", button("Revoke", () => revokeKey(k), "link")),
      ]),
      "You have no keys.",
    ),
  ];
}

const createKey = () =>
  formDialog(
    "New key",
    [
      field("Name", "name", { placeholder: "phone" }),
      dropdown("Valid for", "days", [
        [0, "No expiry"],
        [30, "30 days"],
        [365, "1 year"],
      ]),
      h("small", "The secret is shown only once."),
    ],
    {
      submitLabel: "Create",
      async run({ name, days }) {
        const account = await get("my/account"),
          key = await callAPI("POST", "my/keys", { name, valid_seconds: days * 86400 });
        showCredentials(key, account.s3_url, account.s3_region);
      },
    },
  );

const revokeKey = key =>
  formDialog(`Revoke key ${key.name || key.id}?`, h("p", "Apps that use it lose their access. Your files are kept."), {
    submitLabel: "Revoke",
    kind: "danger",
    run: () => callAPI("DELETE", path`my/keys/${key.id}`),
  });
