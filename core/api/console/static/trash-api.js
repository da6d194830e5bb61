// Requests for the trash of a place. s3 is the BucketClient of an operator, or the PersonalClient of a member.

import { callAPI, get, path } from "./api.js";
import { formatNumber, showStatus } from "./ui.js";

const restoreBatchSize = 100;

const trashPath = ({ bucket, key }) => (key ? "" : "my/") + path`buckets/${bucket}/trash`;

// listTrash yields the pages of the trash under a prefix.
export async function* listTrash(s3, prefix = "") {
  let page;
  do {
    const query = Object.entries({ prefix, from: page?.next }).filter(([, value]) => value);
    yield (page = await get(`${trashPath(s3)}?${new URLSearchParams(query)}`));
  } while (page.next);
}

// restoreFiles restores a list of {key, version}, and returns a {key, message} for each failure. With replace, a
// current file of the same name goes to the trash. With undo, the versions are the delete markers of a deletion.
export async function restoreFiles(s3, all, { replace, undo } = {}) {
  const failures = [];
  try {
    for (let first = 0; first < all.length; first += restoreBatchSize) {
      if (first) showStatus(`Restoring: ${formatNumber(first)} of ${formatNumber(all.length)}`);
      const files = all.slice(first, first + restoreBatchSize).map(({ key, version }) => ({ key, version }));
      const result = await callAPI("POST", trashPath(s3) + "/restore", { files, replace, undo });
      failures.push(...(result.failures ?? []));
    }
  } finally {
    showStatus("");
  }
  return failures;
}

// deleteFromTrash deletes one version for good, and returns the number of files that were deleted and that were kept.
export const deleteFromTrash = (s3, { key, version }) =>
  callAPI("POST", trashPath(s3) + "/empty", { file: { key, version } });

// emptyTrash deletes the files that entered the trash up to a time, and returns the number of protected ones.
export async function emptyTrash(s3, before) {
  let kept = 0,
    page;
  do {
    page = await callAPI("POST", trashPath(s3) + "/empty", { before, from: page?.next });
    kept += page.kept;
  } while (page.next);
  return kept;
}
