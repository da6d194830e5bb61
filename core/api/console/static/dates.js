// The dates of files. Listings have only the time of the upload, so each date takes a request.

const concurrency = 4;

const dates = new Map(), // promises, by the identity of a listing entry
  waiting = [];
let running = 0;
addEventListener("sessionchange", () => dates.clear());

// fileDate returns the date of a listed file in Unix milliseconds: its x-amz-meta-mtime or, if it has none or the
// request fails, the time of its upload.
export async function fileDate(s3, { key, version, etag, time }) {
  const id = JSON.stringify([s3.bucket, key, version, etag, time]);
  if (!dates.has(id)) dates.set(id, inTurn(() => s3.send("head", key, { version })).then(parseMtime));
  const date = await dates.get(id).catch(() => void dates.delete(id));
  return date ?? Date.parse(time);
}

// parseMtime accepts the same values as package mtime, so that a row and a ZIP file agree.
function parseMtime(response) {
  const text = response.getResponseHeader("x-amz-meta-mtime") ?? "";
  const isDecimal = text.length <= 40 && /^[-+]?(\d+\.?\d*|\.\d+)$/.test(text);
  return isDecimal && Math.abs(text) < 2 ** 63 / 1e9 ? Math.round(text * 1000) : undefined;
}

// inTurn limits the number of concurrent requests. The newest goes first, since its row is still on the screen.
async function inTurn(request) {
  if (running < concurrency) running++;
  else await new Promise(start => waiting.push(start));
  try {
    return await request();
  } finally {
    if (waiting.length) waiting.pop()();
    else running--;
  }
}
