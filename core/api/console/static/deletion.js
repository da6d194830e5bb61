// Deleting and undeleting objects and folders, and the versions of an object.

import { download } from "./download.js";
import { formatFileSize } from "./listing.js";
import { take } from "./s3.js";
import { affectedLinks } from "./shared.js";
import { restoreFiles } from "./trash-api.js";
import {
  badge,
  button,
  capitalize,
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
  refresh,
  showStatus,
  table,
  timeLabel,
} from "./ui.js";

// The most objects that one action changes, and the most keys or versions that a dialog lists.
const objectsMax = 100_000,
  shownMax = 100;

// Operators get exact sizes, and the commands that do the same.
const describeSize = (s3, bytes) => (s3.key ? formatSize(bytes) : formatFileSize(bytes));

// collect returns the values that find yields for each entry, and fails if there are too many for a browser.
async function collect(entries, find, condition) {
  let found = [];
  showStatus("Listing the files…");
  try {
    for (const entry of entries) {
      found = found.concat(await take(await find(entry), objectsMax + 1, condition));
      if (found.length > objectsMax) {
        throw new Error(`More than ${formatNumber(objectsMax)} files are affected: select fewer, or use an app.`);
      }
    }
  } finally {
    showStatus("");
  }
  return found;
}

function describeSelection(s3, entries) {
  if (entries.length === 1) return s3.key ? entries[0].key : entries[0].key.match(/([^/]*)\/?$/)[1];
  const folders = entries.filter(e => e.folder).length,
    objects = entries.length - folders;
  return joinNames([folders && pluralize(folders, "folder"), objects && pluralize(objects, s3.noun)].filter(Boolean));
}

function keyList(keys) {
  const rest = keys.length > shownMax ? [`and ${formatNumber(keys.length - shownMax)} more`] : [];
  return h("pre.keys", { tabindex: 0 }, [...keys.slice(0, shownMax), ...rest].join("\n"));
}

export function throwFailures(failures, verb) {
  if (!failures.length) return;
  const lines = failures.slice(0, 5).map(f => `${f.key}: ${f.message}`);
  throw new Error([`${pluralize(failures.length, "file")} could not be ${verb}.`, ...lines].join("\n"));
}

// describeReversibility states whether deleting the given objects from a bucket can be undone.
function describeReversibility(s3, bucket, objects) {
  if (bucket.trash_days) {
    const who = bucket.shared ? "Everybody who shares this place" : "You";
    return h("p", `${who} can restore deleted files from the trash for ${bucket.trash_days} days.`);
  }
  const holder = s3.key ? "The bucket" : "This place";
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
      holder + " keeps the deleted versions, which still use space.",
      expiry || (bucket.object_lock && " Object lock protects them until their retention ends."),
    ],
    suspended: [
      "warn",
      "This may be permanent.",
      s3.key
        ? "Versioning is suspended. Only versions that were written while it was enabled are kept."
        : "This place has stopped keeping versions.",
      expiry,
    ],
  }[bucket.versioning] ?? ["bad", "This cannot be undone.", holder + " does not keep versions."];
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
    files = objects.filter(o => isCounted(s3, o)),
    bytes = objects.reduce((sum, o) => sum + o.size, 0),
    markers = new Map(); // the IDs of the new delete markers, by key
  const announce = () => {
    const deleted = [...markers].map(([key, version]) => ({ key, version }));
    if (bucket.trash_days) return offerUndo(s3, deleted);
    const advice = bucket.versioning === "enabled" && " To undo this, choose Show deleted.";
    showStatus(`Deleted ${describeCount(s3, deleted)}.`, advice);
  };
  const modal = formDialog(
    `Delete ${describeSelection(s3, entries)}?`,
    [
      describeReversibility(s3, bucket, objects),
      links.notice,
      !single &&
        files.length && [
          h("p", `${pluralize(files.length, s3.noun)}, ${describeSize(s3, bytes)}:`),
          keyList(files.map(o => o.key)),
        ],
    ],
    {
      submitLabel: "Delete",
      kind: "danger",
      cliCommand: () =>
        s3.key && entries.length === 1 && command`aws s3 rm ${s3.uri(entries[0].key)} ${!single && "--recursive"}`,
      async run() {
        // A second attempt leaves the deleted keys alone, since somebody may have uploaded to them again.
        const failures = await s3
          .deleteAll(
            objects.filter(o => !markers.has(o.key)).map(({ key }) => ({ key })), // a version would be removed for good
            () => showStatus(`Deleting: ${formatNumber(markers.size)} of ${formatNumber(objects.length)}`),
            (key, marker) => markers.set(key, marker),
          )
          .catch(async error => {
            await links.end(false).catch(() => {}); // some files may be gone, and the first error says more
            throw error;
          })
          .finally(() => showStatus(""));
        await links.end(!failures.length);
        throwFailures(failures, "deleted");
        if (!modal.open) announce();
      },
    },
  );

  // If the user gives up after a failure, the part that was deleted can be undone too.
  modal.addEventListener("close", () => markers.size && announce());
}

// Members do not know that an empty object represents each folder.
const isCounted = (s3, o) => s3.key || !o.key.endsWith("/");

export function describeCount(s3, objects) {
  const count = objects.filter(o => isCounted(s3, o)).length;
  return count ? pluralize(count, s3.noun) : pluralize(objects.length, "folder");
}

// offerUndo reports a deletion, given its delete markers as {key, version}, with a button that removes exactly those.
function offerUndo(s3, markers) {
  const undo = async () => {
    try {
      const failures = await restoreFiles(s3, markers, { undo: true }).catch(error => {
        offerUndo(s3, markers); // it is safe to repeat
        throw error;
      });
      throwFailures(failures, "restored");
      showStatus(`Restored ${describeCount(s3, markers)}.`);
    } finally {
      refresh();
    }
  };
  showStatus(`Deleted ${describeCount(s3, markers)}.`, button("Undo", undo, "link"));
}

// wasRenamed reports whether the newest version of a key has moved to another name. Any that is left is outdated.
const wasRenamed = history => history.find((v, i) => !history[i + 1]?.deleted).renamed;

// confirmUndeletion brings back the newest version of each deleted object among the entries and in their folders.
export async function confirmUndeletion(s3, entries) {
  const histories = await collect(
    entries,
    async e => (e.folder ? s3.histories(e.key) : [await s3.history(e.key)]),
    history => history[0]?.deleted && !wasRenamed(history),
  );
  const restorable = histories.filter(history => history.some(v => !v.deleted)),
    expired = histories.length - restorable.length;
  if (!restorable.length) throw new Error(`There is nothing to undelete: no deleted ${s3.noun} has a version left.`);
  const deletedAt = history => Date.parse(history.find(v => !v.renamed).time), // a later rename was another file's
    since = time => restorable.filter(history => deletedAt(history) >= time);
  const choices = deletionBursts(restorable.map(deletedAt)),
    list = h("div");
  formDialog(
    `Undelete ${describeSelection(s3, entries)}?`,
    [
      choices.length > 1
        ? dropdown(
            `${capitalize(s3.noun)}s that were deleted`,
            "since",
            choices.map(t => [t, `since ${formatTime(t)} (${pluralize(since(t).length, s3.noun)})`]),
          )
        : h("p", `${pluralize(restorable.length, s3.noun)}, deleted on ${formatTime(choices[0])}:`),
      list,
      expired && h("small", `No version is left of ${pluralize(expired, "other deleted " + s3.noun)}.`),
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
        return s3.key && entries.length === 1 && command`granary object undelete ${s3.bucket} ${key} ${flags}`;
      },
      async run(v) {
        const chosen = since(Number(v.since ?? 0));
        throwFailures(await undelete(s3, chosen).finally(() => showStatus("")), "undeleted");
        showStatus(`Undeleted ${pluralize(chosen.length, s3.noun)}.`);
      },
    },
  );
}

// deletionBursts groups deletion times that are less than ten minutes apart, and returns the start of each group,
// newest first. This separates a recent accident from earlier, intended deletions. The last group includes all.
export function deletionBursts(times) {
  const sorted = times.toSorted((a, b) => b - a),
    starts = sorted.filter((t, i) => !(t - sorted[i + 1] < 600_000));
  return starts.length > 10 ? [...starts.slice(0, 9), starts.at(-1)] : starts;
}

// undelete removes the delete markers above each object's newest version, and returns the failures.
async function undelete(s3, histories) {
  // In a place with a trash, only the server may remove them.
  if ((await s3.settings()).trash_days) return restoreFiles(s3, histories.map(all => all.find(v => !v.deleted)));
  const markers = [],
    failures = [];
  for (const history of histories) {
    const newest = history.findIndex(v => !v.deleted),
      { key, version } = history[newest];
    // The null version is replaced by every write while versioning is suspended, so it may no longer be a marker.
    if (history.slice(0, newest).some(v => v.version === "null")) {
      await s3.restore(key, version).catch(({ message }) => failures.push({ key, message }));
    } else markers.push(...history.slice(0, newest));
  }
  const progress = done => showStatus(`Undeleting: ${formatNumber(done)} of ${formatNumber(markers.length)}`);
  const kept = new Map((await s3.deleteAll(markers, progress)).map(failure => [failure.key, failure]));

  // A restricted key may not remove markers, but it can copy a version over them.
  for (const { key, version } of histories.map(all => all.find(v => !v.deleted))) {
    if (kept.get(key)?.code !== "AccessDenied") continue;
    await s3.restore(key, version).then(() => kept.delete(key), ({ message }) => kept.set(key, { key, message }));
  }
  return [...failures, ...kept.values()];
}

export async function showVersions(s3, key) {
  const [bucket, history] = await Promise.all([s3.settings(), s3.history(key)]);
  const thenClose = action => async () => {
    await action();
    form.parentElement.close();
  };
  const row = (v, i) => [
    h("div", timeLabel(v.time, { seconds: true }), i === 0 && !v.deleted && h("small", "current")),
    v.deleted ? badge("plain", v.renamed ? "renamed" : "deleted") : describeSize(s3, v.size),
    !v.deleted &&
      h(
        "div.row",
        button("Download", () => download(s3, key, v.version), "link"),
        i > 0 && button("Restore", thenClose(() => confirmRestore(s3, bucket, v)), "link"),
        !bucket.trash_days && button("Delete…", thenClose(() => confirmVersionDeletion(s3, bucket, v)), "delete"),
      ),
  ];
  const form = dialog("Versions of " + key, [
    table(["Time", "Size", ""], history.slice(0, shownMax).map(row), `The ${s3.noun} has no versions.`),
    history.length > shownMax && h("small", `Showing the newest ${shownMax} of ${formatNumber(history.length)}.`),
    s3.key && command`granary object history ${s3.bucket} ${key}`,
  ]);
}

const confirmRestore = (s3, bucket, v) =>
  formDialog(
    `Restore ${v.key}?`,
    [
      h("p", `The version of ${formatTime(v.time, { seconds: true })} becomes the current version.`),
      bucket.versioning === "enabled"
        ? h("p", "All other versions are kept.")
        : badge("warn", "New versions are not being kept, so this may permanently replace the current version."),
    ],
    {
      submitLabel: "Restore",
      cliCommand: () => s3.key && command`granary object restore ${s3.bucket} ${v.key} --at ${v.time}`,
      async run() {
        if (bucket.trash_days) throwFailures(await restoreFiles(s3, [v], { replace: true }), "restored");
        else await s3.restore(v.key, v.version);
      },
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
      cliCommand: () =>
        s3.key && command`aws s3api delete-object --bucket ${s3.bucket} --key ${v.key} --version-id ${v.version}`,
      run: () => s3.send("delete", v.key, { version: v.version }),
    },
  );
