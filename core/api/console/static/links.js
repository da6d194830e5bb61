// The share links of the person who has signed in.

import { inactiveBadge } from "./access.js";
import { callAPI, get, path } from "./api.js";
import { readSize } from "./input.js";
import { lifetimeField } from "./link-limits.js";
import { loopbackWarning } from "./preview.js";
import {
  badge,
  button,
  copyDialog,
  dropdown,
  field,
  formDialog,
  formatTime,
  h,
  pageHeader,
  table,
  timeLabel,
} from "./ui.js";

export default async function () {
  const links = await get("my/share-links");
  return [
    pageHeader("Links", h("small", "To create a link, choose Share in the menu of a file or a folder.")),
    table(
      ["File or folder", "Access", "Expires", ""],
      links.map(l => [
        ...describeLink(l),
        h(
          "div.row",
          button("Show link", () => showLink(l), "link"),
          button("Revoke", () => revokeLink(l, "my/share-links"), "link"),
        ),
      ]),
      "You have no share links.",
    ),
  ];
}

const pathOf = l => `${l.bucket}/${l.prefix ?? ""}`;

// describeLink returns the table cells for a link's path, access and expiry.
export const describeLink = l => [
  pathOf(l),
  (!l.expired && inactiveBadge(l.inactive_reason)) ||
    (l.upload ? "upload only" : "read") + (l.has_password ? ", with password" : ""),
  l.expired ? badge("plain", "expired") : timeLabel(l.expires),
];

const showLink = l =>
  copyDialog(
    "Share link",
    `Anyone with this link ${l.has_password ? "and its password " : ""}can ` +
      `${l.upload ? "upload to" : "read"} ${pathOf(l)} until ${formatTime(l.expires)}.`,
    l.url,
    loopbackWarning(l.url),
  );

export const revokeLink = (l, collection) =>
  formDialog(`Revoke the link to ${pathOf(l)}?`, h("p", "It stops working within 10 seconds."), {
    submitLabel: "Revoke",
    kind: "danger",
    run: () => callAPI("DELETE", collection + path`/${l.id}`),
  });

// createLink shares a folder, whose prefix is empty or ends in a slash, or else the one file with that key.
export async function createLink(bucket, prefix) {
  const file = /[^/]$/.test(prefix);
  const accessField = dropdown("Anyone with the link can", "access", [
    ["read", "View and download files"],
    ["upload", "Only upload new files"],
  ]);
  const sizeField = field("Size limit of each uploaded file", "size", { required: false, placeholder: "5 GB" });
  sizeField.hidden = true;
  accessField.onchange = event => (sizeField.hidden = event.target.value !== "upload");

  formDialog(
    "Share " + (prefix.match(/([^/]+)\/?$/)?.[1] ?? "all files in " + bucket),
    [
      file ? h("p", "The link opens only this file. If you replace the file, it opens the new one.") : accessField,
      await lifetimeField(),
      sizeField,
      // The password is visible, since it must be passed on, and browsers would fill in the person's own.
      field("Password (optional)", "password", { required: false, minlength: 8, spellcheck: "false" }),
      h("small", "At least 8 characters. Send it separately from the link. It cannot be shown again."),
    ],
    {
      submitLabel: "Create link",
      async run({ access, days, size, password }) {
        const upload = access === "upload",
          max_file_bytes = upload ? await readSize("Size limit", size) : 0;
        const settings = { bucket, prefix, upload, max_file_bytes, valid_seconds: Math.round(days * 86400) };
        if (file) settings.file = true;
        if (password) settings.password = password.trimEnd() || password; // phones append a space
        if (!upload) settings.check_folder = true; // a folder for uploads may still be empty
        return callAPI("POST", "my/share-links", settings);
      },
      show: showLink,
      undo: l => callAPI("DELETE", path`my/share-links/${l.id}`),
    },
  );
}
