// The upload of one file by somebody who has signed in. upload-queue.js describes the interface.
//
// Every write is conditional, so a retry cannot replace a file that somebody else has stored in the meantime.

import { session } from "./api.js";
import { refresh } from "./ui.js";
import { brokenOff, fewRetries, mtimeOf } from "./upload-queue.js";

const partSizeMin = 8 * 2 ** 20, // bytes
  partsMax = 10_000;

// A person's credentials expire with the URL, and must outlast the transfer of a part over a slow connection.
const urlLifetime = 3600; // seconds

export class FileUpload {
  #user = session()?.user;
  #mayBeStored = false; // a PutObject has ended without a definite answer
  #uploadID = null;
  #partETags = [];

  // replace is the ETag of the object that may be overwritten. Without it, the key must be free.
  constructor(s3, key, file, replace) {
    const partSize = Math.max(partSizeMin, Math.ceil(file.size / partsMax));
    Object.assign(this, { s3, key, name: key, file, replace, partSize });
  }

  async send(retry) {
    const run = step => retry(attempt => this.#runStep(step, attempt));
    if (this.file.size <= this.partSize) return run(attempt => this.#putObject(attempt));

    if (!this.#uploadID) {
      await run(attempt => this.#checkTarget(attempt));
      this.#uploadID = await run(attempt => this.#startUpload(attempt));
    }
    while (this.#partETags.length * this.partSize < this.file.size) {
      this.#partETags.push(await run(attempt => this.#putPart(attempt)));
    }
    await run(attempt => this.#completeUpload(attempt));
  }

  // discard ignores errors, since the server also removes abandoned uploads by itself.
  discard() {
    if (this.#uploadID) this.s3.send("abort-upload", this.key, { upload_id: this.#uploadID }).catch(() => {});
    this.#uploadID = null;
    this.#partETags = [];
  }

  // runStep runs a step on behalf of the person who chose the file, and of nobody who signs in after them.
  async #runStep(step, attempt) {
    const notice = "You are signed out. Sign in again to continue the upload.",
      signedOut = () => Object.assign(new Error(notice), { notice, retries: Infinity });
    if (!session() || session().user !== this.#user) throw signedOut();
    try {
      return await step(attempt);
    } catch (error) {
      if (error.status === 401) {
        refresh(); // shows the sign-in form
        throw signedOut();
      }
      if (error.code === "QuotaExceeded") this.discard(); // its parts would use up the rest of the quota, unseen
      if (error.code === "NoSuchUpload") {
        this.discard();
        error.message = "The server has discarded the unfinished upload.";
      }
      throw error;
    }
  }

  async #putObject(attempt) {
    if ((attempt.isRetry || this.#mayBeStored) && (await this.#checkTarget(attempt))) return;
    try {
      await this.#sendBytes("upload", 0, this.file, attempt, { replace: this.replace, mtime: mtimeOf(this.file) });
    } catch (error) {
      if (!(error.status >= 400 && error.status < 500) || error.status === 409) this.#mayBeStored = true;
      await this.#explainFailedWrite(error, attempt);
    }
  }

  async #startUpload({ signal }) {
    const body = new Blob([], { type: this.file.type }), // sets the Content-Type
      { responseXML } = await this.s3.send("start-upload", this.key, { body, signal, mtime: mtimeOf(this.file) });
    return responseXML.querySelector("UploadId").textContent;
  }

  async #putPart(attempt) {
    if (attempt.isRetry) await this.s3.find(this.key); // see sendBytes
    const offset = this.#partETags.length * this.partSize,
      body = this.file.slice(offset, offset + this.partSize),
      options = { upload_id: this.#uploadID, part: this.#partETags.length + 1 };
    return (await this.#sendBytes("upload-part", offset, body, attempt, options)).getResponseHeader("ETag");
  }

  // completeUpload needs no care for a lost response, because the server answers a repeated request like the first.
  async #completeUpload(attempt) {
    const parts = this.#partETags.map((tag, i) => `<Part><PartNumber>${i + 1}</PartNumber><ETag>${tag}</ETag></Part>`),
      body = `<CompleteMultipartUpload>${parts.join("")}</CompleteMultipartUpload>`,
      options = { body, signal: attempt.signal, upload_id: this.#uploadID, replace: this.replace };
    await this.s3.send("complete-upload", this.key, options).catch(error => this.#explainFailedWrite(error, attempt));
  }

  // sendBytes sends the part of the file that begins at offset. In a retry, the caller has just had an answer from
  // S3, so a network error is not an outage.
  #sendBytes(op, offset, body, { signal, progress, isRetry }, options) {
    const onProgress = share => progress(offset + share * body.size);
    return this.s3.send(op, this.key, { body, signal, progress: onProgress, seconds: urlLifetime, ...options })
      .catch(error => Promise.reject(error.status === 0 && isRetry ? brokenOff() : error));
  }

  // explainFailedWrite returns if the write's condition has failed only because an earlier attempt has succeeded.
  async #explainFailedWrite(error, attempt) {
    if (error.code !== "PreconditionFailed" && error.code !== "NoSuchKey") throw error;
    if (!(await this.#checkTarget(attempt))) throw Object.assign(error, { retries: fewRetries });
  }

  // checkTarget returns true if an earlier attempt has stored the file, and false if the key may be written. It
  // throws if another file is in the way.
  async #checkTarget(attempt) {
    const found = await this.s3.find(this.key);
    if (!found) this.replace = undefined;
    if (found?.etag === this.replace) return false;
    if (this.#mayBeStored && found.size === this.file.size && (await this.#equalsStoredObject(attempt))) return true;
    const overwrite = () => (this.replace = found.etag);
    throw Object.assign(new Error("A file with the same name is already there."), { overwrite });
  }

  // equalsStoredObject downloads the object. Browsers cannot compute an ETag, and an equal size and date would be
  // too weak a reason to report that a file is safe.
  async #equalsStoredObject({ signal, progress }) {
    const { url } = await this.s3.sign("get", this.key, { seconds: urlLifetime }),
      asNetworkError = error => Promise.reject(Object.assign(new Error(error.message), { status: 0 })),
      response = await fetch(url, { signal, cache: "no-store" }).catch(asNetworkError),
      { status } = response;
    if (status >= 500) throw Object.assign(new Error(`The server returned status ${status}.`), { status });
    if (!response.ok || (response.headers.get("x-amz-meta-mtime") ?? undefined) !== mtimeOf(this.file)) return false;

    const expected = new Uint8Array(await this.file.arrayBuffer().catch(asNetworkError)),
      reader = response.body.getReader();
    for (let offset = 0; ; ) {
      const { done, value } = await reader.read().catch(asNetworkError);
      if (done) return offset === expected.length;
      if (!value.every(byte => byte === expected[offset++])) return false;
      progress(expected.length);
    }
  }
}
