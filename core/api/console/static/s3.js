// An S3 client that uses URLs presigned by the admin API, so the admin token never reaches the S3 endpoint.

import { get, path } from "./api.js";

// BucketClient accesses one bucket with the permissions of one access key.
export class BucketClient {
  constructor(bucket, key) {
    Object.assign(this, { bucket, key });
  }

  sign(op, object, { from, seconds } = {}) {
    return get(
      path`buckets/${this.bucket}/presign?op=${op}&object=${object}&key=${this.key}` +
        path`&from=${from}&seconds=${seconds}`,
    );
  }

  // send uses XMLHttpRequest instead of fetch, because it reports upload progress and parses XML.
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
        `The browser cannot reach S3 at ${new URL(url).origin}. Check admin.s3_url and its ` +
          `certificate, and that admin.console_url is ${location.origin}.`,
      );
    }
    if (request.status < 300) return request;
    throw new Error(elementText(request.responseXML, "Message") ?? `S3 returned status ${request.status}.`);
  }

  async list(prefix, from) {
    const xml = (await this.send("list", prefix, { from })).responseXML;
    const all = tag => [...xml.querySelectorAll(tag)];
    return {
      folders: all("CommonPrefixes").map(e => decodeURIComponent(elementText(e, "Prefix"))),
      objects: all("Contents").map(e => ({
        key: decodeURIComponent(elementText(e, "Key")),
        size: Number(elementText(e, "Size")),
        time: elementText(e, "LastModified"),
      })),
      next: elementText(xml, "NextContinuationToken"),
    };
  }

  async has(key) {
    return (await this.list(key)).objects[0]?.key === key;
  }
}

const elementText = (element, tag) => element?.querySelector(tag)?.textContent;
