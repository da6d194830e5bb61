// The share links to the entries of the file browser. A link opens whatever has its name. So it ends when its folder is
// renamed or deleted, and until then the folder stays listed, even without any files.

import { callAPI, get, hasScope, path, session } from "./api.js";
import { badge, formatNumber, h, pluralize } from "./ui.js";

const shownMax = 10; // the most links that a dialog names in one list

// loadLinks returns the links in the bucket of a client that work or may work again, as far as the user may know them.
export async function loadLinks(s3) {
  const all = await get(s3.key ? "share-links" : path`my/buckets/${s3.bucket}/share-links`);
  return all.filter(l => l.bucket === s3.bucket && !l.bucket_deleted && !l.expired).map(l => ({ prefix: "", ...l }));
}

const isOwn = l => l.owner === session()?.user;

// linksTo returns the links that name exactly the given file or folder.
export const linksTo = (links, key) => links.filter(l => l.prefix === key);

// linksReading returns the links with which guests can read a file or a folder.
export const linksReading = (links, key) =>
  links.filter(l => !l.upload && (l.file ? l.prefix === key : key.startsWith(l.prefix)));

// describeSharing returns the note for an entry that has the given links.
export const describeSharing = links => (links.every(l => l.inactive_reason) ? "Link inactive" : "Shared by link");

// listSharedFolders returns the folders of a listing with a prefix that have a link, or contain a folder that has one.
export function listSharedFolders(links, prefix) {
  const below = links.filter(l => !l.file && l.prefix.startsWith(prefix) && l.prefix.includes("/", prefix.length));
  return new Set(below.map(l => l.prefix.slice(0, l.prefix.indexOf("/", prefix.length) + 1)));
}

export function linkList(links) {
  const owner = l => (isOwn(l) ? "" : ` (by ${l.owner_name ?? l.owner.replace(/^user\//, "")})`),
    describe = l => (l.prefix || "All files") + owner(l),
    rest = links.length > shownMax ? [`and ${formatNumber(links.length - shownMax)} more`] : [];
  return h("pre.keys", { tabindex: 0 }, [...links.map(describe).sort().slice(0, shownMax), ...rest].join("\n"));
}

// affectedLinks prepares the deletion or the move of entries. notice names the links to them and their contents, and
// end revokes those of them that the user may revoke. Call it after the action: unless that was complete, it keeps the
// links whose files are still there.
export async function affectedLinks(s3, entries) {
  const isAffected = l => entries.some(e => (e.folder ? l.prefix.startsWith(e.key) : l.file && l.prefix === e.key)),
    mayEnd = l => isOwn(l) || hasScope("keys"),
    affected = (await loadLinks(s3)).filter(isAffected),
    ending = affected.filter(mayEnd),
    staying = affected.filter(l => !mayEnd(l));
  const notice = [
    ending.length && [h("p", `This ends ${pluralize(ending.length, "share link")} for good:`), linkList(ending)],
    staying.length && [
      h(
        "div.verdict",
        badge("warn", `${pluralize(staying.length, "share link")} that others created will stay.`),
        h("p", "Such a link opens whatever gets the old name later. Ask its owner to revoke it."),
      ),
      linkList(staying),
    ],
  ];

  async function end(isComplete) {
    for (const l of ending) {
      if (!isComplete && (await (l.file ? s3.find(l.prefix) : s3.first(l.prefix)))) continue;
      await callAPI("DELETE", (isOwn(l) ? "my/" : "") + path`share-links/${l.id}`).catch(error => {
        if (error.status !== 404) throw error;
      });
    }
  }
  return { notice, end };
}
