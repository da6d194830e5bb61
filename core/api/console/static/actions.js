// The commands of the file browser. Each list has entries of the form [label, action, kind]; see menuButton.

import { confirmDeletion, confirmUndeletion, showVersions } from "./deletion.js";
import { download } from "./download.js";
import { readFileName } from "./input.js";
import { createLink } from "./links.js";
import { formatFileSize } from "./listing.js";
import { moveEntries, renameEntry } from "./move.js";
import { shareObject } from "./preview.js";
import { listSharedFolders, loadLinks } from "./shared.js";
import { command, field, formDialog, pluralize, showStatus } from "./ui.js";
import { pickFolder } from "./upload.js";
import { downloadZip } from "./zip.js";

export const parentOf = key => key.replace(/[^/]*\/?$/, "");

export function entryActions(pageBrowser, e) {
  // A search result can be in any folder.
  const browser = pageBrowser.query ? { ...pageBrowser, folder: parentOf(e.key) } : pageBrowser,
    { s3 } = browser;
  const versions = browser.versioned && !e.folder && ["Versions", () => showVersions(s3, e.key)];
  if (e.deleted) return [["Undelete", () => confirmUndeletion(s3, [e])], versions];
  return [
    ["Download", () => (e.folder ? downloadEntries({ s3, folder: e.key }, []) : download(s3, e.key))],
    !e.folder && s3.key && ["Share", () => shareObject(s3, e)],
    // A file whose key ends in a slash would be taken for the folder of that name.
    !s3.key && (e.folder || !e.key.endsWith("/")) && ["Share", () => createLink(s3.bucket, e.key)],
    ["Rename", () => renameEntry(browser, e)],
    ["Move", () => moveEntries(browser, [e])],
    versions,
    ["Delete", () => confirmDeletion(s3, [e]), "apart"],
  ];
}

export function folderActions(browser) {
  const { s3, folder, showsDeleted } = browser,
    hasTrashPage = !s3.key && browser.bucket.trash_days,
    toggleDeleted = () => (location.hash = browser.url({ deleted: showsDeleted ? "" : 1 }));
  return [
    ["Upload folder", () => pickFolder(browser.upload)],
    ["Download folder", () => downloadEntries(browser, [])],
    // At the top, "this folder" would be mistaken for one in the list, and publish the whole place.
    !s3.key && [folder ? "Share this folder" : "Share all files", () => createLink(s3.bucket, folder)],
    browser.versioned && !hasTrashPage && [showsDeleted ? "Hide deleted" : "Show deleted", toggleDeleted, "apart"],
  ];
}

export function selectionActions(browser, entries) {
  const { s3 } = browser,
    live = entries.filter(e => !e.deleted),
    restorable = entries.filter(e => browser.showsDeleted && (e.deleted || e.folder));
  return [
    live.length && ["Download", () => downloadEntries(browser, live)],
    live.length && ["Move", () => moveEntries(browser, live)],
    restorable.length && ["Undelete", () => confirmUndeletion(s3, restorable)],
    live.length && ["Delete", () => confirmDeletion(s3, live)],
  ];
}

// downloadEntries downloads the given entries as a ZIP file, or the whole folder if there are none.
async function downloadEntries({ s3, folder }, entries) {
  const { files, bytes } = await downloadZip(s3, folder, entries.map(e => e.key));
  showStatus(`Downloading ${pluralize(files, "file")} (${formatFileSize(bytes)}) as a ZIP file.`);
}

// createFolder stores an empty object whose key ends in a slash, as other S3 tools do.
export function createFolder({ s3, folder }) {
  formDialog("New folder", field("Name, without slashes", "name"), {
    submitLabel: "Create",
    cliCommand: v =>
      s3.key && command`aws s3api put-object --bucket ${s3.bucket} --key ${`${folder}${v.name.trim() || "NAME"}/`}`,
    async run(v) {
      const name = readFileName("Name", v.name),
        key = folder + name + "/",
        isShared = listSharedFolders(await loadLinks(s3), folder).has(key);
      if (isShared) throw new Error(`The folder ${name} already exists, and is shared by link.`);
      if (await s3.first(key)) throw new Error(`The folder ${name} already exists.`);
      await s3.checkNameUnused(key);
      await s3.send("put", key);
    },
  });
}
