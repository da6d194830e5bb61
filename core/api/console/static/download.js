// @ts-check
// Downloads. They go through a hidden frame, so they can neither replace the page nor interrupt its uploads.

import { h, refresh } from "./ui.js";

const frameLifetime = 600_000; // ms; a download that has begun does not need its frame

let frames = 0;

/**
 * saveURL makes the browser save the response to a GET or, with fields, to a POST. It cannot report errors.
 * @param {string} url
 * @param {Record<string, string>} [fields]
 */
export function saveURL(url, fields) {
  const name = "download-" + frames++,
    frame = h("iframe", { name, sandbox: "allow-downloads", src: fields ? null : url }),
    inputs = Object.entries(fields ?? {}).map(([key, value]) => h("input", { type: "hidden", name: key, value })),
    form = h("form", { method: "post", action: url, target: name }, inputs),
    holder = h("div", { hidden: true }, frame, fields && form);
  document.body.append(holder);
  if (fields) form.submit();
  setTimeout(() => holder.remove(), frameLifetime);
}

/**
 * download saves an object. It first reads one byte, because a page cannot see the error of a download.
 * @param {import("./s3.js").BucketClient} s3
 * @param {string} key
 * @param {string} [version]
 */
export async function download(s3, key, version) {
  await s3.send("download", key, /** @type {object} */ ({ version, range: "bytes=0-0" })).catch(error => {
    if (error.code === "InvalidRange") return; // the object is empty
    if (error.status === 404) refresh();
    throw error;
  });
  saveURL((await s3.sign("download", key, { version })).url);
}
