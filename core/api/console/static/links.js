// The share links of the person who has signed in.

import { callAPI, get, path } from "./api.js";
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
  parseSize,
  table,
  timeLabel,
} from "./ui.js";

export default async function () {
  const links = await get("my/share-links");
  return [
    pageHeader("Links", h("small", "To create a link, open a folder in Files and choose Share this folder.")),
    table(
      ["Folder", "Access", "Expires", ""],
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

const folderOf = l => `${l.bucket}/${l.prefix ?? ""}`;

// describeLink returns the table cells for a link's folder, access and expiry.
export const describeLink = l => [
  folderOf(l),
  l.upload ? "upload only" : "read",
  new Date(l.expires) < Date.now() ? badge("plain", "expired") : timeLabel(l.expires),
];

const showLink = l =>
  copyDialog(
    "Share link",
    `Anyone with this link can ${l.upload ? "upload to" : "read"} ${folderOf(l)} until ${formatTime(l.expires)}.`,
    l.url,
    loopbackWarning(l.url),
  );

export const revokeLink = (l, collection) =>
  formDialog(`Revoke the link to ${folderOf(l)}?`, h("p", "It stops working within 10 seconds."), {
    submitLabel: "Revoke",
    kind: "danger",
    run: () => callAPI("DELETE", collection + path`/${l.id}`),
  });

export const createLink = (bucket, prefix) =>
  formDialog(
    "Share " + folderOf({ bucket, prefix }),
    [
      dropdown("Anyone with the link can", "access", [
        ["read", "List and download files"],
        ["upload", "Only upload new files"],
      ]),
      dropdown("Valid for", "days", [[1, "1 day"], [7, "7 days"], [30, "30 days"], [365, "1 year"]], 7),
      field("Size limit of each uploaded file", "size", { required: false, placeholder: "5GiB" }),
    ],
    {
      submitLabel: "Create link",
      run({ access, days, size }) {
        const upload = access === "upload",
          max_file_bytes = upload && size ? parseSize(size) : 0;
        const settings = { bucket, prefix, upload, max_file_bytes, valid_seconds: days * 86400 };
        return callAPI("POST", "my/share-links", settings).then(showLink);
      },
    },
  );
