// Deleting and undeleting objects and folders, and the versions of an object.

import { download } from "./preview.js";
import { take } from "./s3.js";
import { affectedLinks } from "./shared.js";
import {
  badge,
  button,
  command,
  dialog,
  dropdown,
  formDialog,
  formatNumber,
  formatSize,
  formatTime,
  h,
  joinNames,
  pluralize,
  showStatus,
  table,
  timeLabel,
} from "./ui.js";

// The most objects that one action changes, and the most keys or versions that a dialog lists.
const objectsMax = 100_000,
  shownMax = 100;

// collect returns the values that find yields for each entry, and fails if there are too many for a browser.
async function collect(entries, find, condition) {
  let found = [];
  showStatus("Listing the objects…");
  try {
    for (const entry of entries) {
      found = found.concat(await take(await find(entry), objectsMax + 1, condition));
      if (found.length > objectsMax) {
        throw new Error(`More than ${formatNumber(objectsMax)} objects are affected: select fewer, or use the CLI.`);
      }
    }
  } finally {
    showStatus("");
  }
  return found;
}

function describeSelection(s3, entries) {
  if (entries.length === 1) return entries[0].key;
  const folders = entries.filter(e => e.folder).length,
    objects = entries.length - folders;
  return joinNames([folders && pluralize(folders, "folder"), objects && pluralize(objects, s3.noun)].filter(Boolean));
}

function keyList(keys) {
  const rest = keys.length > shownMax ? [`and ${formatNumber(keys.length - shownMax)} more`] : [];
  return h("pre.keys", { tabindex: 0 }, [...keys.slice(0, shownMax), ...rest].join("\n"));
}

function throwFailures(failures, verb) {
  if (!failures.length) return;
  const lines = failures.slice(0, 5).map(f => `${f.key}: ${f.message}`);
  throw new Error([`${pluralize(failures.length, "object")} could not be ${verb}.`, ...lines].join("\n"));
}

// describeReversibility states whether deleting the given objects from a bucket can be undone.
function describeReversibility(bucket, objects) {
  const expiries = (bucket.lifecycle ?? [])
    .filter(rule => !rule.disabled && rule.noncurrent_days && objects.some(o => o.key.startsWith(rule.prefix ?? "")))
    .map(rule => rule.noncurrent_days);
  const expiry =
    expiries.length > 0 &&
    ` A lifecycle rule can remove them ${pluralize(Math.min(...expiries), "day")} after the deletion` +
      (bucket.object_lock ? ", but not while object lock retains them." : ".");
  const [tone, headline, ...details] = {
    enabled: [
      "good",
      "This can be undone.",
      "The bucket keeps the deleted versions, which still use space.",
      expiry || (bucket.object_lock && " Object lock protects them until their retention ends."),
    ],
    suspended: [
      "warn",
      "This may be permanent.",
      "Versioning is suspended. Only versions that were written while it was enabled are kept.",
      expiry,
    ],
  }[bucket.versioning] ?? ["bad", "This cannot be undone.", "The bucket does not keep versions."];
  return h("div.verdict", badge(tone, headline), h("p", details));
}

// confirmDeletion deletes objects and the contents of folders. Objects that appear after the dialog has listed
// the keys are not deleted.
export async function confirmDeletion(s3, entries) {
  const [bucket, links, objects] = await Promise.all([
    s3.settings(), // the settings may have changed since the page was loaded
    affectedLinks(s3, entries),
    collect(entries, e => (e.folder ? s3.list(e.key, { recursive: true }) : [e])),
  ]);
  const single = entries.length === 1 && !entries[0].folder,
    bytes = objects.reduce((sum, o) => sum + o.size, 0);
  formDialog(
    `Delete ${describeSelection(s3, entries)}?`,
    [
      describeReversibility(bucket, objects),
      links.notice,
      !single && [
        h("p", `${pluralize(objects.length, s3.noun)}, ${formatSize(bytes)}:`),
        keyList(objects.map(o => o.key)),
      ],
    ],
    {
      submitLabel: "Delete",
      kind: "danger",
      cliCommand: () =>
        s3.key && entries.length === 1 && command`aws s3 rm ${s3.uri(entries[0].key)} ${!single && "--recursive"}`,
      async run() {
        await links.end();
        const failures = await s3
          .deleteAll(
            objects.map(({ key }) => ({ key })), // naming a version would remove it permanently
            done => showStatus(`Deleting: ${formatNumber(done)} of ${formatNumber(objects.length)}`),
          )
          .finally(() => showStatus(""));
        throwFailures(failures, "deleted");
        const undo = bucket.versioning === "enabled" ? " To undo this, choose Show deleted." : "";
        showStatus(`Deleted ${pluralize(objects.length, s3.noun)}.${undo}`);
      },
    },
  );
}

// confirmUndeletion brings back the newest version of each deleted object among the entries and in their folders.
export async function confirmUndeletion(s3, entries) {
  const histories = await collect(
    entries,
    async e => (e.folder ? s3.histories(e.key) : [await s3.history(e.key)]),
    history => history[0]?.deleted,
  );
  const restorable = histories.filter(history => history.some(v => !v.deleted)),
    expired = histories.length - restorable.length;
  if (!restorable.length) throw new Error("There is nothing to undelete: no deleted object has a version left.");
  const deletedAt = history => Date.parse(history[0].time),
    since = time => restorable.filter(history => deletedAt(history) >= time);
  const choices = deletionBursts(restorable.map(deletedAt)),
    list = h("div");
  formDialog(
    `Undelete ${describeSelection(s3, entries)}?`,
    [
      choices.length > 1
        ? dropdown(
            "Objects that were deleted",
            "since",
            choices.map(t => [t, `since ${formatTime(t)} (${pluralize(since(t).length, "object")})`]),
          )
        : h("p", `${pluralize(restorable.length, "object")}, deleted on ${formatTime(choices[0])}:`),
      list,
      expired && h("small", `${pluralize(expired, "other deleted object")} cannot be undeleted: no version is left.`),
    ],
    {
      submitLabel: "Undelete",
      cliCommand(v) {
        const chosen = since(Number(v.since ?? 0)),
          [{ key, folder }] = entries;
        list.replaceChildren(keyList(chosen.map(history => history[0].key)));
        const flags = [
          folder && "--prefix",
          chosen.length < restorable.length && ["--since", new Date(Number(v.since)).toISOString()],
        ];
        return entries.length === 1 && command`granary object undelete ${s3.bucket} ${key} ${flags}`;
      },
      async run(v) {
        const chosen = since(Number(v.since ?? 0));
        throwFailures(await undelete(s3, chosen).finally(() => showStatus("")), "undeleted");
        showStatus(`Undeleted ${pluralize(chosen.length, "object")}.`);
      },
    },
  );
}

// deletionBursts groups deletion times that are less than ten minutes apart, and returns the start of each group,
// newest first. This separates a recent accident from earlier, intended deletions. The last group includes all.
function deletionBursts(times) {
  const sorted = times.toSorted((a, b) => b - a),
    starts = sorted.filter((t, i) => !(t - sorted[i + 1] < 600_000));
  return starts.length > 10 ? [...starts.slice(0, 9), starts.at(-1)] : starts;
}

// undelete removes the delete markers above each object's newest version, and returns the failures.
async function undelete(s3, histories) {
  const markers = [],
    failures = [];
  for (const history of histories) {
    const newest = history.findIndex(v => !v.deleted),
      { key, version } = history[newest];
    // The null version is replaced by every write while versioning is suspended, so it may no longer be a marker.
    if (history.slice(0, newest).some(v => v.version === "null")) {
      await s3.send("restore", key, { version }).catch(({ message }) => failures.push({ key, message }));
    } else markers.push(...history.slice(0, newest));
  }
  const progress = done => showStatus(`Undeleting: ${formatNumber(done)} of ${formatNumber(markers.length)}`);
  return failures.concat(await s3.deleteAll(markers, progress));
}

export async function showVersions(s3, key) {
  const [bucket, history] = await Promise.all([s3.settings(), s3.history(key)]);
  const thenClose = action => async () => {
    await action();
    form.parentElement.close();
  };
  const row = (v, i) => [
    h("div", timeLabel(v.time, { seconds: true }), i === 0 && !v.deleted && h("small", "current")),
    v.deleted ? badge("plain", "deleted") : formatSize(v.size),
    !v.deleted &&
      h(
        "div.row",
        button("Download", () => download(s3, key, v.version), "link"),
        i > 0 && button("Restore", thenClose(() => confirmRestore(s3, bucket, v)), "link"),
        button("Delete…", thenClose(() => confirmVersionDeletion(s3, bucket, v)), "delete"),
      ),
  ];
  const form = dialog("Versions of " + key, [
    table(["Time", "Size", ""], history.slice(0, shownMax).map(row), "The object has no versions."),
    history.length > shownMax && h("small", `Showing the newest ${shownMax} of ${formatNumber(history.length)}.`),
    command`granary object history ${s3.bucket} ${key}`,
  ]);
}

const confirmRestore = (s3, bucket, v) =>
  formDialog(
    `Restore ${v.key}?`,
    [
      h("p", `A copy of the version of ${formatTime(v.time, { seconds: true })} becomes the current version.`),
      bucket.versioning === "enabled"
        ? h("p", "All other versions are kept.")
        : badge("warn", "Versioning is suspended, so this may permanently replace the current version."),
    ],
    {
      submitLabel: "Restore",
      cliCommand: () => command`granary object restore ${s3.bucket} ${v.key} --at ${v.time}`,
      run: () => s3.send("restore", v.key, { version: v.version }),
    },
  );

const confirmVersionDeletion = (s3, bucket, v) =>
  formDialog(
    `Permanently delete a version of ${v.key}?`,
    h(
      "div.verdict",
      badge("bad", "This cannot be undone."),
      h(
        "p",
        `The version of ${formatTime(v.time, { seconds: true })} is removed.`,
        bucket.object_lock && " Object lock rejects this while the version is under retention or a legal hold.",
      ),
    ),
    {
      submitLabel: "Delete permanently",
      kind: "danger",
      cliCommand: () => command`aws s3api delete-object --bucket ${s3.bucket} --key ${v.key} --version-id ${v.version}`,
      run: () => s3.send("delete", v.key, { version: v.version }),
    },
  );
