// The access key list.

import { inactiveBadge } from "./access.js";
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
    .filter(k => `${displayName(k)} ${k.id} ${k.user ?? ""}`.toLowerCase().includes(text.toLowerCase()))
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
        ["Name", "ID", "User", "Can create buckets", "Expires"],
        keys
          .slice(first, next)
          .map(k => [
            h("div", link(path`#key?id=${k.id}`, displayName(k)), inactiveBadge(k.inactive_reason)),
            h("code", k.id),
            k.user && principalLink("user/" + k.user),
            k.create_buckets ? "yes" : "no",
            k.expires ? timeLabel(k.expires) : "never",
          ]),
        text ? "No matching keys." : "No access keys yet.",
      ),
      pager(path`#keys?text=${text}`, from, next < keys.length && next),
    ),
  ];
}

// principalLink leads to the page of an access key, or to the row of a user, a group or a role.
export function principalLink(id, keyName) {
  const [kind, name] = id.split("/");
  if (!name) return link(path`#key?id=${id}`, keyName || id);
  return link(path`#people?kind=${kind}&text=${name}`, `${kind} ${name}`);
}

const createKey = () =>
  formDialog("New access key", [field("Name", "name"), checkbox("Allow creating buckets", "creates")], {
    submitLabel: "Create",
    cliCommand: v => command`granary key create ${v.name || "NAME"} ${v.creates && "--create-buckets"}`,
    run: v => callAPI("POST", "keys", { name: v.name.trim() || v.name, create_buckets: Boolean(v.creates) }),
    show: showSecret,
    undo: key => callAPI("DELETE", path`keys/${key.id}`),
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
