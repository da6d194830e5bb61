// The share links to the entries of the file browser. A link opens whatever has its name, so one that outlived a
// renamed or deleted folder would publish the next folder of that name.

import { callAPI, get, hasScope, path, session } from "./api.js";
import { badge, formatNumber, h, pluralize } from "./ui.js";

const shownMax = 10; // the most links that a dialog names in one list

// loadLinks returns the links in the bucket of a client, as far as the user may know them.
export async function loadLinks(s3) {
  const all = await get(s3.key ? "share-links" : path`my/buckets/${s3.bucket}/share-links`);
  return all.filter(l => l.bucket === s3.bucket && !l.bucket_deleted).map(l => ({ prefix: "", ...l }));
}

const isWorking = l => !l.blocked && new Date(l.expires) > Date.now();
const isOwn = l => l.owner === session()?.user;

// isShared reports whether a working link names exactly the given file or folder.
export const isShared = (links, key) => links.some(l => l.prefix === key && isWorking(l));

// isInShared reports whether a working link names a folder, or one that contains it.
export const isInShared = (links, folder) =>
  isShared(links, folder) || links.some(l => !l.file && !l.upload && folder.startsWith(l.prefix) && isWorking(l));

function linkList(links) {
  const describe = l => (isOwn(l) ? l.prefix : `${l.prefix} (by ${l.owner_name ?? l.owner.replace(/^user\//, "")})`),
    rest = links.length > shownMax ? [`and ${formatNumber(links.length - shownMax)} more`] : [];
  return h("pre.keys", { tabindex: 0 }, [...links.map(describe).sort().slice(0, shownMax), ...rest].join("\n"));
}

// affectedLinks prepares the deletion or the move of entries. notice names the links to them and their contents, and
// end revokes those that the user may revoke. Call it before the first change, so that an interruption leaves none.
export async function affectedLinks(s3, entries) {
  const isAffected = l => entries.some(e => (e.folder ? l.prefix.startsWith(e.key) : l.file && l.prefix === e.key)),
    mayEnd = l => isOwn(l) || hasScope("keys"),
    load = async () => (await loadLinks(s3)).filter(isAffected),
    working = (await load()).filter(isWorking),
    ending = working.filter(mayEnd),
    staying = working.filter(l => !mayEnd(l));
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

  // The links are loaded again for a repeated attempt. Blocked ones end too, since an operator could revive them.
  async function end() {
    for (const l of (await load()).filter(mayEnd)) {
      await callAPI("DELETE", (isOwn(l) ? "my/" : "") + path`share-links/${l.id}`).catch(error => {
        if (error.status !== 404) throw error;
      });
    }
  }
  return { notice, end };
}
