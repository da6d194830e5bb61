// Moving files and folders. The server moves each object safely, so this module only walks the folders. It keeps no
// record of its work: a moved object is gone from the source, so repeating a move continues it.
//
// A route is a pair {from, to} of clients for the buckets of the sources and the targets, which may be the same.

const concurrency = 6,
  retryDelays = [0, 1500, 3000]; // ms

// A move stops when it has left this many objects behind, which bounds its memory.
const leftMax = 1000;

// Concurrent moves can exceed a quota for a moment, so that error may be transient too.
const isTransient = error => !error.status || error.status >= 500 || transientCodes.includes(error.code);
const transientCodes = [
  "ConditionalRequestConflict",
  "OutcomeUnknown",
  "QuotaExceeded",
  "ServiceUnavailable",
  "SlowDown",
];

// checkMoves validates a list of {key, folder, target}. If a source and a target overlapped, an object that has been
// moved could be taken for one that has not, and be moved again.
export function checkMoves({ from, to }, moves) {
  const folders = moves.filter(m => m.folder);
  for (const { key, folder, target } of moves) {
    if (/(^|\/)\.\.?(\/|$)/.test(target)) throw new Error('The names "." and ".." cannot be used.');
    if (from.bucket !== to.bucket) continue;
    if (key === target) throw new Error("It is already there. Choose another name or folder.");
    if (folders.some(f => target.startsWith(f.key))) throw new Error("A folder cannot be moved into itself.");
    if (folder && key.startsWith(target)) {
      throw new Error("A folder cannot take the place of a folder that contains it. Rename it first.");
    }
  }
}

// listMoves yields a {key, target} for each object that the moves affect.
export async function* listMoves(s3, moves) {
  for (const move of moves) {
    if (!move.folder) {
      yield move;
      continue;
    }
    for await (const o of s3.list(move.key, { recursive: true })) {
      yield { ...o, target: move.target + o.key.slice(move.key.length) };
    }
  }
}

export const isFolderMarker = o => o.key.endsWith("/") && !o.size;

// Mover carries out one list of moves, and records the results.
export class Mover {
  moved = 0; // files, without folder markers
  missing = 0; // files that were gone when their turn came
  conflicts = []; // moves whose target exists, with its listing entry in the field "existing"
  failures = []; // {key, message}
  stopReason = null;

  constructor({ from, to }, onProgress) {
    Object.assign(this, { from, to, onProgress });
  }

  // stop ends the work once the requests in flight have been answered.
  stop(reason) {
    this.stopReason ??= reason;
  }

  // run never throws. It replaces a target only if the move names it in "existing", and only while it has that ETag.
  async run(moves) {
    const batch = [];
    try {
      for await (const move of listMoves(this.from, moves)) {
        if (this.conflicts.length + this.failures.length >= leftMax) this.stop("Too many files could not be moved.");
        if (this.stopReason) return;
        if (batch.push(move) === concurrency) await this.#moveBatch(batch.splice(0));
      }
      await this.#moveBatch(batch);
    } catch (error) {
      this.stop(error.message);
    }
  }

  // moveBatch retries one object at a time, in case the requests got in each other's way. It throws an error that
  // persists, since the remaining objects would meet it too.
  async #moveBatch(batch) {
    const errors = await Promise.all(batch.map(move => this.#moveObject(move).catch(error => error)));
    for (let [i, error] of errors.entries()) {
      for (const delay of retryDelays) {
        if (!error || this.stopReason) break;
        await new Promise(resume => setTimeout(resume, delay));
        error = await this.#moveObject(batch[i]).catch(error => error);
      }
      if (error) throw error;
    }
  }

  // moveObject records the result for one object, or throws an error that is worth a retry.
  async #moveObject(move) {
    const files = isFolderMarker(move) ? 0 : 1;
    try {
      const source = { source: move.key, source_bucket: this.from.bucket };
      await this.to.send("move", move.target, { ...source, replace: move.existing?.etag, resume: move.resume });
      this.moved += files;
    } catch (error) {
      if (error.code === "NoSuchKey") {
        // The response to an earlier attempt may have been lost.
        if ((await this.to.find(move.target))?.etag === move.etag) this.moved += files;
        else this.missing += files;
      } else if (error.code === "PreconditionFailed") {
        const existing = await this.to.find(move.target);
        // An interrupted move may have left this copy. The server also compares the metadata and the tags.
        if (existing?.etag === move.etag && !move.resume) return this.#moveObject({ ...move, resume: true });
        // There is nothing to ask if the target has vanished, or if both only mark a folder.
        const harmless = !existing || (isFolderMarker(move) && isFolderMarker(existing));
        if (harmless && existing?.etag !== move.existing?.etag) return this.#moveObject({ ...move, existing });
        if (harmless) throw error;
        this.conflicts.push({ ...move, existing });
      } else if (isTransient(error) || error.status === 401) throw error;
      else this.failures.push({ key: move.key, message: error.message });
    }
    this.onProgress();
  }
}
