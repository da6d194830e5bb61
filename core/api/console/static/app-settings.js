// The settings with which apps use a new key. bench/internal/console/check-places.js runs them with the real programs.

import { loopbackWarning } from "./preview.js";
import { command, copyButton, dialog, h } from "./ui.js";

// snippet renders an instruction and the text to which it refers. Lines are strings, or the results of command.
function snippet(instruction, ...lines) {
  const text = h("pre", { tabindex: 0 }, lines.map(line => line.textContent ?? line).join("\n"));
  return h("div.snippet", h("p", instruction), copyButton(text), text);
}

// Without no_check_bucket, rclone tries to create the bucket before an upload, which most people may not do.
// directory_markers makes it store empty folders as the console does. Versions before 1.64 ignore that setting.
const rcloneSettings = ({ key, endpoint, region, folder }) => [
  snippet(
    ["Add this to the file that ", h("code", "rclone config file"), " names:"],
    "[granary]",
    "type = s3",
    "provider = Other",
    "endpoint = " + endpoint,
    "region = " + region,
    "access_key_id = " + key.id,
    "secret_access_key = " + key.secret,
    "no_check_bucket = true",
    "directory_markers = true",
  ),
  snippet(
    "Then copy a folder:",
    command`rclone copy --create-empty-src-dirs Documents ${`granary:${folder}Documents`}`,
  ),
];

const resticSettings = ({ key, endpoint, region, folder }) => [
  snippet(
    "Paste this into a terminal on Linux or macOS:",
    command`export AWS_ACCESS_KEY_ID=${key.id}`,
    command`export AWS_SECRET_ACCESS_KEY=${key.secret}`,
    command`export AWS_DEFAULT_REGION=${region}`,
    command`export RESTIC_REPOSITORY=${`s3:${endpoint}/${folder}restic`}`,
  ),
  snippet("The first time, choose a password for your backups. Nobody can restore them without it.", "restic init"),
  snippet("Then back up a folder:", "restic backup Documents"),
  h(
    "p",
    "Data that restic prunes goes to the trash, if the place has one, and backups fail while that is full. " +
      "For large backups, ask an administrator for a backup bucket, which the guide describes in object-lock.md.",
  ),
];

// The command repeats the endpoint, because versions before 2.13 ignore endpoint_url and would contact Amazon.
const awsSettings = ({ key, endpoint, region, folder }) => [
  snippet(
    ["Add this to the file ", h("code", "~/.aws/config"), ":"],
    "[profile granary]",
    "endpoint_url = " + endpoint,
    "region = " + region,
    "aws_access_key_id = " + key.id,
    "aws_secret_access_key = " + key.secret,
  ),
  snippet(
    "Then copy a folder:",
    command`aws --profile granary --endpoint-url ${endpoint} s3 sync Documents ${`s3://${folder}Documents`}`,
  ),
];

const otherSettings = ({ key, endpoint, region, folder }) => [
  h("p", "Choose S3-compatible storage in the app, and path-style addresses if it asks."),
  snippet("Endpoint", endpoint),
  snippet("Region", region),
  snippet("Access key ID", key.id),
  snippet("Secret access key", key.secret),
  snippet("Bucket", folder.split("/")[0]),
];

const apps = [
  ["rclone", rcloneSettings],
  ["restic", resticSettings],
  ["AWS CLI", awsSettings],
  ["Another app", otherSettings],
];

// showAppSettings shows a key with its secret. folder is a bucket name and a prefix, such as home/anna/.
export function showAppSettings(key, account, folder) {
  const target = { key, folder, endpoint: account.s3_url.replace(/\/$/, ""), region: account.s3_region };
  dialog("Settings for " + key.name, [
    h("p", "Choose your app. These settings contain a secret that opens all your files, and are not shown again."),
    loopbackWarning(target.endpoint),
    apps.map(([name, settings]) => h("details.app", { name: "app" }, h("summary", name), settings(target))),
  ]);
}
