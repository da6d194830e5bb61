// The upload queue and its panel. The guests' page embeds this module; see shared.go.
//
// The queue decides when to send and to retry, and an upload knows how. An upload is an object with:
//
//   name, file    the name to show, and the File or Blob
//   send(retry)   stores the file. It passes each step that may be repeated to retry, which returns the step's result.
//                 After a failure, send may be called again.
//   discard()     optional; releases what an unfinished upload holds on the server
//
// A step is a function of {signal, progress, isRetry}. It calls progress with the number of the file's bytes that have
// been sent. Its errors may have:
//
//   status, code  the HTTP status, which is 0 without a response, and the S3 error code
//   retries       the number of retries, in place of that from uploadRetriesAfter
//   notice        the text to show while waiting for a retry
//   overwrite()   allows the next send to replace the file that is in the way

import { formatFileSize } from "./listing.js";

const uploadConcurrency = 3,
  uploadRetryDelays = [0, 1000, 2000, 4000, 8000], // ms; the last one repeats
  uploadStallTimeout = 120_000, // ms; a connection that has died silently would otherwise hang for much longer
  uploadRenderInterval = 200; // ms

// fewRetries is for errors that may be permanent, and must not hold up the queue forever.
export const fewRetries = 5;

function uploadRetriesAfter({ retries, status, code }) {
  if (retries !== undefined) return retries;

  // The code decides if an error has followed the status 200.
  const outageCodes = ["OutcomeUnknown", "ServiceUnavailable", "SlowDown"],
    transientCodes = ["ConditionalRequestConflict", "IncompleteBody", "InternalError", "RequestTimeout"];
  if ([0, 429, 502, 503, 504].includes(status) || outageCodes.includes(code)) return Infinity;
  if ([408, 500].includes(status) || transientCodes.includes(code)) return fewRetries;

  // A signature expires if the device sleeps before it is used. Each attempt gets a new one.
  return ["AccessDenied", "ExpiredToken"].includes(code) ? 1 : 0;
}

// brokenOff returns the error for a transfer that got no response, although the server had answered just before. A
// server or proxy may refuse a file before it has been sent, which browsers can report as a network error.
export function brokenOff() {
  const message = "The transfer broke off repeatedly. The connection may be poor, or the file too large to store.";
  return Object.assign(new Error(message), { status: 0, retries: fewRetries });
}

// mtimeOf returns a file's date as the value of x-amz-meta-mtime: Unix seconds with an optional fraction. It returns
// undefined if there is no date, or if it is beyond the range of that format, the years 1678 to 2261.
export const mtimeOf = file => (Math.abs(file.lastModified) < 9.2e12 ? String(file.lastModified / 1000) : undefined);

// UploadQueue sends files in the order in which they were added, and shows a panel until that is dismissed.
export class UploadQueue {
  #waiting = []; // uploads
  #active = new Set(); // tasks: {upload, signal, cancel, sentBytes, problem}, where problem is being retried
  #failures = []; // {upload, error}; entries are only appended, or else the array is replaced
  #done = { files: 0, bytes: 0 };
  #isClearing = false;
  #onIdle;
  #panel;
  #renderTimer;

  // onIdle is called whenever the last upload has ended.
  constructor(onIdle = () => {}) {
    this.#onIdle = onIdle;
    this.#panel = new UploadPanel({
      cancel: () => this.#cancelAll(),
      retry: () => this.#requeue(error => !error.overwrite),
      overwrite: () => this.#requeue(error => error.overwrite),
      dismiss: () => this.#dismiss(),
    });
  }

  add(uploads) {
    this.dismissIfSuccessful();
    this.#waiting = this.#waiting.concat(uploads);
    this.#startUploads();
    this.#render();
  }

  // isUnfinished is true while any file is on its way, or listed as a failure.
  get isUnfinished() {
    return this.#active.size > 0 || this.#failures.length > 0;
  }

  dismissIfSuccessful() {
    if (this.#done.files && !this.isUnfinished) this.#dismiss();
  }

  // clear cancels all uploads, and dismisses the panel when they have ended.
  clear() {
    this.#cancelAll();
    this.#isClearing = this.#active.size > 0;
    if (!this.#isClearing) this.#dismiss();
  }

  #dismiss() {
    for (const { upload } of this.#failures) upload.discard?.();
    this.#failures = [];
    this.#done = { files: 0, bytes: 0 };
    this.#render();
  }

  #cancelAll() {
    for (const task of this.#active) task.cancel();
    for (const upload of this.#waiting.splice(0)) this.#recordCancellation(upload);
  }

  #recordCancellation(upload) {
    upload.discard?.();
    this.#failures.push({ upload, error: new Error("Canceled.") });
  }

  #requeue(isChosen) {
    const chosen = this.#failures.filter(f => isChosen(f.error));
    this.#failures = this.#failures.filter(f => !isChosen(f.error));
    for (const { upload, error } of chosen) {
      error.overwrite?.();
      this.#waiting.push(upload);
    }
    this.#startUploads();
    this.#render();
  }

  #startUploads() {
    while (this.#active.size < uploadConcurrency && this.#waiting.length) this.#runUpload(this.#waiting.shift());
  }

  async #runUpload(upload) {
    const canceler = new AbortController(),
      task = { upload, signal: canceler.signal, cancel: () => canceler.abort(), sentBytes: 0, problem: null };
    this.#active.add(task);
    try {
      await upload.send(step => this.#retryStep(task, step));
      this.#done.files++;
      this.#done.bytes += upload.file.size;
    } catch (error) {
      if (task.signal.aborted) this.#recordCancellation(upload);
      else this.#failures.push({ upload, error });
    }
    this.#active.delete(task);
    this.#startUploads();
    if (this.#active.size) return this.#renderSoon();
    if (this.#isClearing) return this.clear();
    this.#render();
    this.#onIdle();
  }

  async #retryStep(task, step) {
    // An outage does not use up the retries of other errors.
    for (let attempts = 0, counted = 0; ; attempts++) {
      try {
        return await this.#attemptStep(task, step, attempts > 0);
      } catch (error) {
        task.signal.throwIfAborted();

        // Browsers report a file that they cannot read as a network error.
        if (error.status === 0) await checkUploadSource(task.upload.file);
        const retries = uploadRetriesAfter(error);
        if (retries !== Infinity && ++counted > retries) throw error;
        task.problem = error;
        this.#renderSoon();
      }
      await waitForUploadRetry(uploadRetryDelays[attempts] ?? uploadRetryDelays.at(-1), task.signal);
    }
  }

  // attemptStep ends at once when the task is canceled or has stalled, even if the step is slow to notice.
  async #attemptStep(task, step, isRetry) {
    task.signal.throwIfAborted();
    const attempt = new AbortController(),
      abort = () => attempt.abort(Object.assign(new Error("The connection has stalled."), { status: 0 })),
      aborted = new Promise((_, reject) => (attempt.signal.onabort = () => reject(attempt.signal.reason)));
    let watchdog = setTimeout(abort, uploadStallTimeout);
    const progress = sentBytes => {
      clearTimeout(watchdog);
      watchdog = setTimeout(abort, uploadStallTimeout);
      Object.assign(task, { sentBytes, problem: null });
      this.#renderSoon();
    };
    task.signal.addEventListener("abort", abort);
    try {
      const result = await Promise.race([aborted, step({ signal: attempt.signal, progress, isRetry })]);
      task.problem = null;
      return result;
    } finally {
      clearTimeout(watchdog);
      task.signal.removeEventListener("abort", abort);
    }
  }

  #renderSoon() {
    this.#renderTimer ??= setTimeout(() => this.#render(), uploadRenderInterval);
  }

  #render() {
    clearTimeout(this.#renderTimer);
    this.#renderTimer = null;
    const active = [...this.#active];
    this.#panel.render({ waiting: this.#waiting, active, failures: this.#failures, done: this.#done });

    // The listener keeps a page out of the browser's back/forward cache, so it is present only while it is needed.
    if (this.isUnfinished) addEventListener("beforeunload", this.#askBeforeLeaving);
    else removeEventListener("beforeunload", this.#askBeforeLeaving);
  }

  #askBeforeLeaving = event => event.preventDefault();
}

const checkUploadSource = file =>
  file.slice(0, 1).arrayBuffer().catch(() => {
    throw new Error("The browser cannot read this. It was changed or removed after you chose it, or is a folder.");
  });

// waitForUploadRetry returns early if the device comes online, or the signal is aborted.
function waitForUploadRetry(delay, signal) {
  const waiting = new AbortController();
  return new Promise(resume => {
    if (signal.aborted) resume();
    setTimeout(resume, delay);
    addEventListener("online", resume, { signal: waiting.signal });
    signal.addEventListener("abort", resume, { signal: waiting.signal });
  }).finally(() => waiting.abort());
}

// UploadPanel shows the state of a queue. Its number of elements does not grow with the number of files. Buttons are
// never replaced, because that would swallow a click and drop the keyboard focus.
class UploadPanel {
  #rows = new Map(); // by task
  #shown = { failures: null, count: 0 };

  constructor(actions) {
    const make = UploadPanel.#make,
      button = (text, onclick) => make("button", { type: "button", onclick }, text);
    this.summary = make("p", { role: "status", className: "uploads-summary" });
    this.cancel = button("Cancel all", actions.cancel);
    this.dismiss = button("Dismiss", actions.dismiss);
    this.bar = make("progress", { ariaLabel: "Progress of the upload" });
    this.notice = make("p", { role: "status", className: "uploads-notice" });
    this.bytes = make("summary");
    this.files = make("ul");
    this.details = make("details", {}, this.bytes, this.files);
    this.failures = make("div", { className: "uploads-failures", tabIndex: 0, role: "group", ariaLabel: "Failures" });
    this.retry = button("Try again", actions.retry);
    this.overwrite = button("", actions.overwrite);
    this.remedies = make("footer", {}, this.overwrite, this.retry);
    this.root = make(
      "aside",
      { className: "uploads", ariaLabel: "Uploads", hidden: true },
      make("header", {}, this.summary, this.cancel, this.dismiss),
      ...[this.bar, this.notice, this.details, this.failures, this.remedies],
    );
    document.body.append(this.root);

    // The page makes room for the panel at its end.
    new ResizeObserver(() =>
      document.documentElement.style.setProperty("--uploads-height", this.root.offsetHeight + "px"),
    ).observe(this.root);
  }

  static #make(tag, properties, ...children) {
    const element = Object.assign(document.createElement(tag), properties);
    element.append(...children);
    return element;
  }

  // setText leaves an unchanged text alone, which screen readers would announce again.
  static #setText(element, text) {
    if (element.textContent !== text) element.textContent = text;
  }

  static #countFiles = n => `${n.toLocaleString("en")} ${n === 1 ? "file" : "files"}`;

  render({ waiting, active, failures, done }) {
    const ended = done.files + failures.length,
      total = ended + active.length + waiting.length,
      running = active.length > 0;
    this.root.hidden = !total;
    this.summary.ariaBusy = running;
    UploadPanel.#setText(
      this.summary,
      running
        ? `Uploading file ${(ended + 1).toLocaleString("en")} of ${total.toLocaleString("en")}`
        : `Uploaded ${done.files.toLocaleString("en")} of ${UploadPanel.#countFiles(total)}`,
    );
    this.cancel.hidden = this.bar.hidden = this.details.hidden = !running;
    this.dismiss.hidden = running;

    const sum = (list, bytesOf) => list.reduce((bytes, item) => bytes + bytesOf(item), done.bytes),
      sentBytes = sum(active, task => task.sentBytes),
      totalBytes = sum([...waiting, ...active.map(task => task.upload)], upload => upload.file.size);
    this.bar.value = totalBytes ? sentBytes / totalBytes : ended / (total || 1);
    this.bytes.textContent = `${formatFileSize(sentBytes)} of ${formatFileSize(totalBytes)}. Keep this page open.`;

    const problem = active.find(task => task.problem)?.problem,
      cause = problem?.status === 0 ? "No connection." : "The server is not ready.";
    UploadPanel.#setText(this.notice, problem ? (problem.notice ?? cause + " The upload continues by itself.") : "");
    this.#renderFiles(active);
    this.#renderFailures(failures);
  }

  #renderFiles(active) {
    const make = UploadPanel.#make;
    for (const [task, row] of this.#rows) {
      if (active.includes(task)) continue;
      row.remove();
      this.#rows.delete(task);
    }
    for (const task of active) {
      const { name, file } = task.upload;
      if (!this.#rows.has(task)) {
        const cancel = make("button", { type: "button", ariaLabel: "Cancel " + name, onclick: task.cancel }, "Cancel");
        this.#rows.set(task, this.files.appendChild(make("li", {}, make("span", {}, name), make("small"), cancel)));
      }
      this.#rows.get(task).children[1].textContent = Math.floor((100 * task.sentBytes) / (file.size || 1)) + " %";
    }
  }

  // renderFailures names every file, below its reason.
  #renderFailures(failures) {
    if (this.#shown.failures === failures && this.#shown.count === failures.length) return;
    this.#shown = { failures, count: failures.length };

    const make = UploadPanel.#make,
      groups = new Map();
    for (const { upload, error } of failures) {
      const reason = error.code ?? error.message; // the messages of one code can differ in their numbers
      if (!groups.has(reason)) groups.set(reason, { message: error.message, names: [] });
      groups.get(reason).names.push(upload.name);
    }
    this.failures.replaceChildren(
      ...[...groups.values()].flatMap(({ message, names }) => [
        make("p", {}, make("strong", {}, UploadPanel.#countFiles(names.length) + " not uploaded: "), message),
        make("pre", {}, names.join("\n")),
      ]),
    );

    const conflicts = failures.filter(f => f.error.overwrite).length;
    this.overwrite.textContent = "Overwrite " + UploadPanel.#countFiles(conflicts);
    this.overwrite.hidden = !conflicts;
    this.retry.hidden = conflicts === failures.length;
    this.failures.hidden = this.remedies.hidden = !failures.length;
  }
}
