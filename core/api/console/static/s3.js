// Requests to the S3 endpoint, by URLs that the admin API signs. The token never goes there.

import { get, path } from "./api.js";

// S3 is a bucket as one access key may use it.
export class S3 {
  constructor(bucket, key) {
    Object.assign(this, { bucket, key });
  }

  sign(op, object, { from, seconds } = {}) {
    return get(
      path`buckets/${this.bucket}/presign?op=${op}&object=${object}&key=${this.key}` +
        path`&from=${from}&seconds=${seconds}`,
    );
  }

  // send uses XMLHttpRequest, which tells the progress of an upload, and parses XML.
  async send(op, object, { from, body, range, progress } = {}) {
    const { url } = await this.sign(op, object, { from }),
      request = new XMLHttpRequest();
    request.open(op === "list" ? "GET" : op.toUpperCase(), url);
    if (range) request.setRequestHeader("Range", range);
    if (progress) request.upload.onprogress = event => progress(event.loaded / (event.total || 1));
    await new Promise(done => {
      request.onloadend = done;
      request.send(body);
    });
    if (request.status === 0) {
      throw new Error(
        `The browser cannot use S3 at ${new URL(url).origin}. Check admin.s3_url and its ` +
          `certificate, and that admin.console_url is ${location.origin}.`,
      );
    }
    if (request.status < 300) return request;
    throw new Error(text(request.responseXML, "Message") ?? `S3 answers with the status ${request.status}.`);
  }

  async list(prefix, from) {
    const xml = (await this.send("list", prefix, { from })).responseXML;
    const all = tag => [...xml.querySelectorAll(tag)];
    return {
      folders: all("CommonPrefixes").map(e => decodeURIComponent(text(e, "Prefix"))),
      objects: all("Contents").map(e => ({
        key: decodeURIComponent(text(e, "Key")),
        size: Number(text(e, "Size")),
        time: text(e, "LastModified"),
      })),
      next: text(xml, "NextContinuationToken"),
    };
  }

  async has(key) {
    return (await this.list(key)).objects[0]?.key === key;
  }
}

const text = (element, tag) => element?.querySelector(tag)?.textContent;
