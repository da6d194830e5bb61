// @ts-check
// Reads what people type. An error names the field as its label does.

import { get, path } from "./api.js";

/**
 * readSize returns a number of bytes, or 0 for an empty field. The node reads the text, as it does for the commands.
 * @param {string} label
 * @param {string} text
 * @returns {Promise<number>}
 */
export async function readSize(label, text) {
  if (!text.trim()) return 0;
  const { bytes } = await get(path`size?text=${text}`).catch(error => {
    if (error.status !== 400) throw error;
    throw new Error(error.message.replace(/^size/, label).replace("a number of bytes or ", ""));
  });
  // Nobody who types 10 means 10 bytes.
  if (bytes && !/[a-z]/i.test(text)) throw new Error(`${label} needs a unit, as in ${bytes} MB or ${bytes} GB.`);
  return bytes;
}

/**
 * readFileName returns the name of a new file or folder.
 * @param {string} label
 * @param {string} text
 * @returns {string}
 */
export function readFileName(label, text) {
  const name = text.trim();
  if (!name || name.includes("/")) throw new Error(`${label} cannot be empty or contain a slash.`);
  if (name === "." || name === "..") throw new Error('The names "." and ".." cannot be used.');
  return name;
}

/**
 * toLowerName returns a name as users, groups and buckets must spell it. People sign in with any case too.
 * @param {string} text
 * @returns {string}
 */
export const toLowerName = text => text.trim().toLowerCase();
