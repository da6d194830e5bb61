// The dialogs for renaming and moving files and folders.

import { listExposedKeys, readLevel } from "./access.js";
import { icon } from "./icons.js";
import { readFileName } from "./input.js";
import { formatFileSize } from "./listing.js";
import { Mover, checkMoves, isFolderMarker, listMoves } from "./mover.js";
import { take } from "./s3.js";
import { affectedLinks, linkList, linksReading, loadLinks } from "./shared.js";
import {
  badge,
  button,
  dialog,
  dropdown,
  field,
  formatNumber,
  formatSize,
  formatTime,
  h,
  pluralize,
  refresh,
  runAction,
  setChildren,
  showError,
  showStatus,
} from "./ui.js";

// The most files that are counted for the progress bar, and the most entries that are searched for subfolders.
const countedMax = 10_000,
  searchedMax = 5000;

const parentOf = key => key.replace(/[^/]*\/?$/, "");
const nameOf = key => key.slice(parentOf(key).length).replace(/\/$/, "");

const describeLimits = ({ versioned, bucket }, isMove) =>
  h(
    "small",
    "Old versions and locked files stay behind.",
    isMove && " Whoever can see the new place will see the files.",
    versioned && !bucket.trash_days && " This place keeps old versions, so the old names still use space.",
  );

// describeLeaving explains what stays behind when files are moved out of a place with a trash.
const describeLeaving = ({ name, shared, trash_days }) =>
  `The files will also stay in the trash of ${name} for ${trash_days} days.` +
  (shared ? " Until then, everybody who shares it can still open and restore them." : "");

// ask opens a dialog that closes when its action has succeeded. Unlike formDialog it does not refresh the page, so
// the keyboard focus can return to the control that opened it.
function ask(heading, content, submit, prepareNextStep, cancel = "Cancel") {
  const form = dialog(heading, content, cancel, submit);
  form.onsubmit = event => {
    event.preventDefault();
    runAction(submit, async () => {
      const nextStep = await prepareNextStep(form.elements);
      if (!form.parentElement.open) return; // the user has canceled in the meantime
      form.parentElement.close();
      await nextStep();
    });
  };
  return form;
}

export async function renameEntry(browser, entry) {
  const name = nameOf(entry.key),
    links = await affectedLinks(browser.s3, [entry]);
  const form = ask(
    `Rename ${name}`,
    [field("New name", "newName", { value: name }), links.notice, describeLimits(browser)],
    h("button.primary", "Rename"),
    ({ newName }) => {
      const target = parentOf(entry.key) + readFileName("New name", newName.value) + (entry.folder ? "/" : "");
      return prepareMoves({ from: browser.s3, to: browser.s3 }, [{ ...entry, target }], links);
    },
  );
  const extension = entry.folder ? -1 : name.lastIndexOf(".");
  form.elements.newName.setSelectionRange(0, extension > 0 ? extension : name.length);
}

export async function moveEntries(browser, entries) {
  const { s3: from, folder, places } = browser,
    links = await affectedLinks(from, entries),
    placeField = dropdown("To place", "place", places.map(p => [p.s3.bucket, p.label]), from.bucket),
    leaving = h("p", { hidden: true }, h("strong", describeLeaving(browser.bucket))),
    chosenPlace = () => places[placeField.control.selectedIndex] ?? browser,
    destination = field("To folder", "destination", { required: false, placeholder: "The top folder" }),
    choices = h("div.folders", { tabindex: -1, autofocus: true, role: "group", "aria-label": "Folders" });
  const open = async prefix => {
    const { s3, roots = [""] } = chosenPlace(),
      isSelected = key => s3.bucket === from.bucket && entries.some(e => e.key === key);
    destination.control.value = prefix;
    const found = await take(s3.list(prefix), searchedMax);
    if (destination.control.value !== prefix || chosenPlace().s3 !== s3) return;
    const choice = (text, key) => button([icon("folder"), text], () => open(key));
    if (choices.contains(document.activeElement)) choices.focus();
    setChildren(
      choices,
      prefix && roots.some(root => parentOf(prefix).startsWith(root))
        ? choice("Up one folder", parentOf(prefix))
        : roots.filter(root => !root.startsWith(prefix)).map(root => choice(root, root)),
      found.filter(f => f.folder && !isSelected(f.key)).map(f => choice(nameOf(f.key) || "/", f.key)),
      found.length === searchedMax && h("small", "There may be more folders. Type the name of one above."),
    );
  };
  placeField.onchange = () => {
    setChildren(choices);
    leaving.hidden = !browser.bucket.trash_days || chosenPlace().s3.bucket === from.bucket;
    showError(null);
    open(chosenPlace().roots[0]).catch(showError);
  };
  ask(
    `Move ${entries.length === 1 ? nameOf(entries[0].key) : pluralize(entries.length, "item")}`,
    [places.length > 1 && placeField, leaving, destination, choices, links.notice, describeLimits(browser, true)],
    h("button.primary", "Move here"),
    () => {
      // The keyboard of a phone adds a space after a suggested word.
      const prefix = destination.control.value.trimEnd().replace(/^\/+/, "").replace(/[^/]$/, "$&/"),
        route = { from, to: chosenPlace().s3 };
      return prepareMoves(route, entries.map(e => ({ ...e, target: prefix + e.key.slice(folder.length) })), links);
    },
  );
  open(folder).catch(showError);
}

// prepareMoves validates moves, and returns the function that starts them. That function first asks about what cannot
// be undone: merging two folders, and showing files to guests.
async function prepareMoves(route, moves, links) {
  checkMoves(route, moves);
  const merged = [],
    start = () => runMoves({ ...route, links }, moves),
    exposure = await describeExposure(route, moves);
  for (const { folder, target } of moves) if (folder && (await route.to.first(target))) merged.push(target);
  if (moves.length === 1) await route.to.checkNameUnused(moves[0].target);
  const askAboutExposure = () => ask("Let guests see this?", exposure, h("button.primary", "Move anyway"), () => start);
  if (!merged.length) return exposure ? askAboutExposure : start;
  const content = [
    h("p", `${merged.length === 1 ? "This folder exists" : "These folders exist"} already:`),
    h("pre.keys", { tabindex: 0 }, merged.join("\n")),
    h("p", "Merging adds your files, and asks before it replaces any. It also finishes a move that was interrupted."),
    exposure,
  ];
  return () => ask("Merge the folders?", content, h("button.primary", "Merge"), () => start);
}

// describeExposure returns a warning if moves would show files to guests who cannot read them yet.
async function describeExposure({ from, to }, moves) {
  const [links, source, destination] = await Promise.all([loadLinks(to), from.settings(), to.settings()]);
  const readsTarget = (l, m) => linksReading([l], m.target).length || (m.folder && l.prefix.startsWith(m.target)),
    readsSource = (l, m) => from.bucket === to.bucket && linksReading([l], m.key).length,
    gained = links.filter(l => !l.upload && moves.some(m => readsTarget(l, m) && !readsSource(l, m)));
  const access = destination.public_access ?? [],
    before = from.bucket === to.bucket ? access : source.public_access,
    exposed = moves.flatMap(m => listExposedKeys(before, access, m)),
    warning = exposed.some(key => readLevel(access, key) === 2)
      ? "The new place is public, so anyone may read the files there."
      : "The new place is public in some cases, so anyone may be able to read the files there.";
  if (!gained.length && !exposed.length) return null;
  return [
    exposed.length && h("div.verdict", badge("warn", warning)),
    gained.length && [h("div.verdict", badge("warn", "Guests with these links will see the files:")), linkList(gained)],
  ];
}

// runMoves shows the progress in a dialog, and ends the route's links to what has left.
// Closing the dialog stops the work. earlierStop is the reason why the
// rest of the user's selection has not been moved, if these moves only resolve its conflicts.
async function runMoves(route, moves, earlierStop) {
  const bar = h("progress", { "aria-label": "Progress" }),
    text = h("p", "Counting the files…"),
    modal = dialog("Moving", [bar, text, h("small", "Keep this page open.")], "Stop").parentElement;
  let total = Infinity;
  const showProgress = () => {
    const known = total < countedMax && mover.moved <= total;
    if (known) bar.value = mover.moved / (total || 1);
    setChildren(text, `${formatNumber(mover.moved)}${known ? " of " + formatNumber(total) : ""} moved`);
  };
  const mover = new Mover(route, showProgress),
    stop = () => mover.stop("You stopped the move."),
    preventUnload = event => event.preventDefault();
  modal.addEventListener("close", stop);
  addEventListener("beforeunload", preventUnload);
  try {
    total = (await take(listMoves(route.from, moves), countedMax, o => !isFolderMarker(o))).length;
    showProgress();
    await mover.run(moves);
    await route.links.end().catch(error => mover.stop("The share links could not be ended: " + error.message));
  } finally {
    removeEventListener("beforeunload", preventUnload);
    modal.removeEventListener("close", stop);
    modal.close();
    refresh();
  }
  mover.stop(earlierStop);
  reportResult(route, earlierStop ? null : moves, mover);
}

// reportResult names the files that were left behind. It offers to replace their targets or, given moves, to retry.
function reportResult(route, moves, { moved, missing, conflicts, failures, stopReason }) {
  const summary =
    `Moved ${pluralize(moved, "file")}.` +
    (missing ? ` ${pluralize(missing, "file")} had been moved or deleted in the meantime.` : "");
  if (!stopReason && !conflicts.length && !failures.length) return showStatus(summary);

  const describe = o => `${(route.from.key ? formatSize : formatFileSize)(o.size)}, ${formatTime(o.time)}`;
  const list = (text, lines) => lines.length && [h("p", text), h("pre.keys", { tabindex: 0 }, lines.join("\n"))];
  const heading = "Not everything was moved";
  const content = [
    h("p", summary, " The rest is still in the old place."),
    stopReason && h("p", stopReason, " Repeat the move to finish it."),
    list("These files could not be moved:", failures.map(f => `${f.key}: ${f.message}`)),
    list(
      "Other files already have these names. Replacing them deletes them:",
      conflicts.map(c => `${c.target}\n  there: ${describe(c.existing)}\n  yours: ${describe(c)}`),
    ),
  ];
  if (conflicts.length) {
    const replace = h("button.danger", `Replace ${pluralize(conflicts.length, "file")}`);
    ask(heading, content, replace, () => () => runMoves(route, conflicts, stopReason), "Keep both");
  } else if (moves) {
    ask(heading, content, h("button.primary", "Try again"), () => () => runMoves(route, moves), "Close");
  } else dialog(heading, content);
}
