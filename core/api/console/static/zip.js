// ZIP downloads. The S3 endpoint streams the archive, and the browser saves it like any other download.

import { saveURL } from "./download.js";

// downloadZip downloads the objects and folders with the given keys, which start with prefix, or else the whole
// folder. It returns the {files, bytes} of the archive once the download has been handed to the browser.
export async function downloadZip(client, prefix, keys = []) {
  const names = keys.map(key => encodeURIComponent(key.slice(prefix.length))).join(",");
  const sign = () => client.sign(names ? "zip-selection" : "zip", prefix);
  const summary = await checkDownload(client, await sign(), names);

  // The check of a large folder may have used up the lifetime of the first URL.
  saveURL((await sign()).url, names ? { names } : undefined); // a selection does not fit in a URL
  return summary;
}

// checkDownload makes a dry run, because a page cannot read the error of a download.
async function checkDownload(client, { method, url }, names) {
  const request = new XMLHttpRequest();
  request.open(method, url);
  request.setRequestHeader("Accept", "application/json");
  await new Promise(done => {
    request.onloadend = done;
    request.send(names ? new URLSearchParams({ names }) : null);
  });
  if (request.status === 0) throw new Error(`The browser cannot reach ${new URL(url).origin}. Try again later.`);
  if (request.status !== 200) {
    const message = client.describeError(request.responseXML);
    throw new Error(message ?? `The download failed with status ${request.status}.`);
  }
  return JSON.parse(request.responseText);
}
