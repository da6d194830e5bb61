// Tests ZIP downloads against a real node, and extracts them with unzip.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readdirSync, readFileSync, statSync } from "node:fs";
import { open } from "./browser.js";

// extract returns the text of each file in an archive, by path.
function extract(archive, parent) {
  const folder = mkdtempSync(parent + "/zip-") + "/";
  execFileSync("unzip", ["-q", archive, "-d", folder], { env: { ...process.env, LC_ALL: "C.UTF-8" } });
  const names = readdirSync(folder, { recursive: true }).filter(name => statSync(folder + name).isFile());
  return Object.fromEntries(names.map(name => [name, readFileSync(folder + name, "utf8")]));
}

export async function checkZip({ child, folder, granary, link }) {
  const { id } = JSON.parse(granary("key", "create", "owner", "--json"));
  granary("bucket", "create", "photos", "--owner", id);
  const page = await open(link);
  const bucket = await page.evaluateHandle(async key => {
    const load = name => import(new URL(name, document.querySelector("script[src]").src));
    const client = new (await load("s3.js")).BucketClient("photos", key),
      { downloadZip } = await load("zip.js");
    return {
      put: name => client.send("put", "Été/" + name, { body: name }),
      download: names => downloadZip(client, "Été/", names.map(name => "Été/" + name)),
    };
  }, id);
  const start = names => bucket.evaluate((b, names) => b.download(names), names);
  const download = async names => {
    const [file, summary] = await Promise.all([page.waitForEvent("download"), start(names)]);
    assert.equal(file.suggestedFilename(), "Été.zip");
    assert.notEqual(new URL(file.url()).origin, new URL(page.url()).origin);
    assert.equal(statSync(await file.path()).size, summary.bytes);
    return extract(await file.path(), folder);
  };

  // Each file contains its original name. Together, the names are far too long for a URL.
  const many = Array.from({ length: 1000 }, (_, i) => `A long day at the beach, with Zoë ${i}.jpg`);
  const selected = { "a_b+%41&=": "a\nb+%41&=", "sub/c": "sub/c", ...Object.fromEntries(many.map(n => [n, n])) };
  const all = { ...selected, X: "X", "x (2)": "x", "x;1_": "x;1" };
  await bucket.evaluate(async (b, names) => {
    while (names.length) await Promise.all(names.splice(0, 50).map(b.put));
  }, Object.values(all));

  assert.deepEqual(await download([]), all);
  assert.deepEqual(await download(["a\nb+%41&=", "sub/", ...many]), selected);
  await assert.rejects(start(["x", "gone"]), /The file "Été\/gone" cannot be downloaded/);
  await page.close();
  child.kill();
}
