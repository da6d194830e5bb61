// Finds the newest files in a trash. The server lists a trash in the order of keys, a bounded part of the place in each
// request, so the newest files are known only after the last page.

import { compareKeys } from "./s3.js";
import { listTrash } from "./trash-api.js";

const filesMax = 10_000; // the most files that are kept in memory

const newestFirst = (a, b) => b.ms - a.ms || compareKeys(a.key, b.key);

// TrashScan reads the trash under a prefix in the background, and calls onChange after each page.
export class TrashScan {
  files = []; // newest first, each with its time in Unix milliseconds as ms
  older; // the newest file that did not fit
  total = { files: 0, folders: 0, size: 0, ms: 0 }; // of the whole trash under the prefix; ms is the latest time
  pages = 0;
  canEmpty = false;
  state = "loading"; // or complete, failed or stopped
  error;
  onChange = () => {};

  // from, if given, is the {ms, key} of the first file to keep.
  constructor(s3, prefix, from) {
    this.finished = this.#read(s3, prefix, from)
      .catch(error => Object.assign(this, { state: "failed", error }))
      .then(() => this.onChange());
  }

  stop() {
    this.state = "stopped";
  }

  // remove forgets a file that has left the trash, which saves reading the whole place again.
  remove(file) {
    this.files = this.files.filter(f => f !== file);
    this.total.files--;
    this.total.size -= file.size;
  }

  async #read(s3, prefix, from) {
    for await (const page of listTrash(s3, prefix)) {
      if (this.state !== "loading") return;
      this.pages++;
      this.canEmpty = page.can_empty;
      for (const file of page.files) {
        file.ms = Date.parse(file.time);
        this.total.ms = Math.max(this.total.ms, file.ms);
        const isFolder = file.key.endsWith("/") && !file.size;
        this.total[isFolder ? "folders" : "files"]++;
        this.total.size += file.size;
        const isTooNew = from && newestFirst(file, from) < 0,
          isTooOld = this.older && newestFirst(file, this.older) >= 0;
        if (!isFolder && !isTooNew && !isTooOld) this.files.push(file);
      }
      this.older = this.files.sort(newestFirst).splice(filesMax)[0] ?? this.older;
      if (page.next) this.onChange();
    }
    this.state = "complete";
  }
}
