// Finds files and folders by a part of their name. There is no index: the browser lists the whole place.

// fold removes the differences of case and accents, and those between the encodings of macOS and other systems.
const fold = text => text.normalize("NFKD").replace(/\p{M}/gu, "").toUpperCase();

// searchNames yields the files and folders below the prefixes in roots whose names contain every word of the query.
// It also yields null for each key that it has examined.
export async function* searchNames(s3, roots, query) {
  const words = fold(query).split(/\s+/),
    matches = name => words.every(word => fold(name).includes(word));
  for (const root of new Set(roots)) {
    if (roots.some(other => other !== root && root.startsWith(other))) continue;
    let previous = root;
    for await (const e of s3.list(root, { recursive: true })) {
      // A folder exists only as a part of keys. These are adjacent, so the first of them reports the folder.
      const folders = e.key.split("/"),
        name = folders.pop();
      let key = "";
      for (const folder of folders) {
        key += folder + "/";
        if (!previous.startsWith(key) && matches(folder)) yield { key, folder: true };
      }
      previous = e.key;
      yield matches(name) ? e : null;
    }
  }
}
