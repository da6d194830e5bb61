// The access key list.

import { callAPI, get, hasScope, path } from "./api.js";
import { loopbackWarning } from "./preview.js";
import {
  button,
  checkbox,
  command,
  copyDialog,
  displayName,
  field,
  formDialog,
  h,
  link,
  pageHeader,
  pager,
  searchForm,
  table,
  timeLabel,
} from "./ui.js";

const pageSize = 25;

export default async function ({ text = "", from }) {
  const keys = (await get("keys"))
    .filter(k => `${displayName(k)} ${k.id}`.toLowerCase().includes(text.toLowerCase()))
    .sort((a, b) => (displayName(a) < displayName(b) ? -1 : 1));
  const first = Number(from ?? 0),
    next = first + pageSize;
  return [
    pageHeader(
      "Access keys",
      command`granary key list`,
      hasScope("keys") && button("New key", createKey, "primary"),
    ),
    h(
      "section",
      searchForm("Filter by name or ID", text, text => path`#keys?text=${text.trim()}`),
      table(
        ["Name", "ID", "Can create buckets", "Expires"],
        keys
          .slice(first, next)
          .map(k => [
            link(path`#key?id=${k.id}`, displayName(k)),
            h("code", k.id),
            k.create_buckets ? "yes" : "no",
            k.expires ? timeLabel(k.expires) : "never",
          ]),
        text ? "No matching keys." : "No access keys yet.",
      ),
      pager(path`#keys?text=${text}`, from, next < keys.length && next),
    ),
  ];
}

const createKey = () =>
  formDialog("New access key", [field("Name", "name"), checkbox("Allow creating buckets", "creates")], {
    submitLabel: "Create",
    cliCommand: v => command`granary key create ${v.name || "NAME"} ${v.creates && "--create-buckets"}`,
    run: v => callAPI("POST", "keys", { name: v.name, create_buckets: Boolean(v.creates) }).then(showSecret),
  });

export async function showSecret(key) {
  const s = await get("status?brief");
  showCredentials(key, s.console.s3_url, s.s3.region);
}

function showCredentials(key, endpoint, region) {
  copyDialog(
    "Access key " + displayName(key),
    "Configure S3 clients with these settings. Do not share the secret.",
    [
      command`export AWS_ENDPOINT_URL=${endpoint}`,
      command`export AWS_REGION=${region}`,
      command`export AWS_ACCESS_KEY_ID=${key.id}`,
      command`export AWS_SECRET_ACCESS_KEY=${key.secret}`,
    ]
      .map(line => line.textContent)
      .join("\n"),
    loopbackWarning(endpoint),
  );
}
