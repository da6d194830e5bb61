// @ts-check
// Shows the server's answers on who has access. No page derives them from grants, policies or ACLs.

import { badge, capitalize, h, joinNames } from "./ui.js";

/**
 * FolderAccess is what somebody may do with the keys that start with a prefix. The longest prefix applies.
 * @typedef {{prefix: string, allowed?: string[], conditional?: string[], rules?: string[]}} FolderAccess
 */

/**
 * findAccess returns the entry that applies to a key or a folder.
 * @param {FolderAccess[] | undefined} list
 * @param {string} key
 * @returns {FolderAccess | undefined}
 */
export const findAccess = (list, key) => list?.findLast(a => key.startsWith(a.prefix));

/**
 * mayRead reports whether at least some objects under a key or a folder can be read.
 * @param {FolderAccess[] | undefined} list
 * @param {string} key
 * @returns {boolean}
 */
export const mayRead = (list, key) => readLevel(list, key) > 0;

/**
 * readLevel returns 2 if all objects under a key or a folder can be read, 1 if they can in some cases, and otherwise 0.
 * @param {FolderAccess[] | undefined} list
 * @param {string} key
 * @returns {number}
 */
export function readLevel(list, key) {
  const { allowed = [], conditional = [] } = findAccess(list, key) ?? {};
  return allowed.includes("read") ? 2 : Number(conditional.includes("read"));
}

/**
 * listExposedKeys returns the target of a move, and the folders in it, if their objects could become readable by the
 * move. Two conditions can differ, so they count as equal only if the same rules of one bucket set them.
 * @param {FolderAccess[] | undefined} from the access to the source's bucket
 * @param {FolderAccess[] | undefined} to the access to the target's bucket
 * @param {{key: string, target: string, folder?: boolean}} move
 * @returns {string[]}
 */
export function listExposedKeys(from, to, { key, target, folder }) {
  /** @type {(list: FolderAccess[] | undefined, parent: string) => string[]} */
  const listSubfolders = (list, parent) =>
    (list ?? []).filter(a => folder && a.prefix.startsWith(parent)).map(a => a.prefix.slice(parent.length));
  /** @type {(rest: string) => boolean} */
  const isExposed = rest => {
    const hasSameRules = from === to && findAccess(from, key + rest) === findAccess(to, target + rest);
    return mayRead(to, target + rest) && readLevel(from, key + rest) < 2 && !hasSameRules;
  };
  return ["", ...listSubfolders(from, key), ...listSubfolders(to, target)].filter(isExposed).map(rest => target + rest);
}

/**
 * describeAccess renders one entry as a sentence about a subject, followed by its reasons.
 * @param {string} subject
 * @param {FolderAccess} access
 * @returns {HTMLElement}
 */
export function describeAccess(subject, { prefix, allowed, conditional, rules }) {
  const place = prefix ? h("code", prefix) : "the whole bucket";
  if (!rules) return h("div", "No access to ", place);
  const abilities = [allowed && joinNames(allowed), conditional && "in some cases " + joinNames(conditional)];
  const reasons = h("small", `Allowed by ${joinNames(rules)}.`);
  return h(
    "div",
    `${subject} can ${abilities.filter(Boolean).join(", and ")}`,
    (prefix || !allowed?.includes("manage the bucket")) && [" in ", place],
    rules.length > 1 ? h("details", h("summary", "Why"), reasons) : reasons,
  );
}

/**
 * publicBadge marks a bucket in which requests without a key can do something.
 * @param {FolderAccess[] | undefined} list
 * @returns {HTMLElement | undefined}
 */
export const publicBadge = list => list && badge("warn", list.some(a => a.allowed) ? "public" : "public in some cases");

/**
 * inactiveBadge gives the reason why a key or a link does not work, if there is one.
 * @param {string | undefined} reason
 * @returns {HTMLElement | undefined}
 */
export const inactiveBadge = reason =>
  reason ? h("div", badge("warn", "inactive"), h("small", capitalize(reason.replace(/^user\//, "user ")))) : undefined;
