// An S3 client that uses URLs presigned by the admin API, so the admin token never reaches the S3 endpoint.

import { get, memberFallback, path, session } from "./api.js";
import { sha256 } from "./sha256.js";

const batchSize = 1000; // the most keys that S3 lists or deletes in one request

// These operations can fail after their status was sent, so only the document shows their success.
const resultTags = {
  restore: "CopyObjectResult",
  move: "CopyObjectResult",
  "start-upload": "InitiateMultipartUploadResult",
  "complete-upload": "CompleteMultipartUploadResult",
};

// S3 words these errors for operators.
const memberMessages = {
  AccessDenied: "You do not have the permission for this, or the file is locked.",
  BlockLost: "This file is damaged, and cannot be read. Ask an administrator to restore it.",
  DataLost: "This file is damaged, and cannot be read. Ask an administrator to restore it.",
  DiskReadError: "A disk of the server cannot read this file. Tell an administrator.",
  EntityTooLarge: "This file is too large.",
  InsufficientStorage: "The server is out of space. Tell an administrator.",
  KeyTooLongError: "This name is too long.",
  NoSuchBucket: "This place no longer exists.",
  NoSuchKey: "This file has been moved or deleted.",
  NoSuchUpload: "The server has discarded the unfinished upload.",
  NoSuchVersion: "This version of the file no longer exists.",
  OutcomeUnknown: "The server could not confirm this change. Reload the page to see whether it was made.",
  PreconditionFailed: "This file has been changed meanwhile.",
  QuotaExceeded: "This place does not have enough free space.",
  RequestTimeout: "The connection was too slow. Try again.",
  ServiceUnavailable: "The server is not ready. Try again later.",
  SlowDown: "The server is busy. Try again later.",
};

// BucketClient accesses one bucket with the permissions of one access key.
export class BucketClient {
  constructor(bucket, key) {
    Object.assign(this, { bucket, key });
  }

  // noun is the word for an object. Operators know the terms of S3, and other people do not.
  get noun() {
    return this.key ? "object" : "file";
  }

  uri(key) {
    return `s3://${this.bucket}/${key}`;
  }

  // settings returns the bucket's current settings.
  settings() {
    return get(path`buckets/${this.bucket}`);
  }

  get presignPath() {
    return path`buckets/${this.bucket}/presign?`;
  }

  // sign returns the method, URL and headers of a request. Empty options are left out.
  sign(op, object, options = {}) {
    const query = Object.entries({ op, object, key: this.key, ...options }).filter(([, value]) => value);
    return get(this.presignPath + new URLSearchParams(query));
  }

  // send uses XMLHttpRequest instead of fetch, because it reports upload progress and parses XML. Its errors have
  // the HTTP status, which is 0 if there was no response, and the S3 error code.
  async send(op, object, { body, range, progress, signal, ...options } = {}) {
    const { method, url, headers } = await this.sign(op, object, options),
      request = new XMLHttpRequest();
    request.open(method, url);
    for (const header of Object.entries(headers ?? {})) request.setRequestHeader(...header);
    if (range) request.setRequestHeader("Range", range);
    if (progress) request.upload.onprogress = event => progress(event.loaded / (event.total || 1));
    signal?.throwIfAborted();
    signal?.addEventListener("abort", () => request.abort());
    await new Promise(done => {
      request.onloadend = done;
      request.send(body);
    });
    if (request.status === 0) {
      const { origin } = new URL(url);
      const message = session()?.scope
        ? `The browser cannot reach S3 at ${origin}. Check admin.s3_url and its certificate, and that ` +
          `admin.console_url is ${location.origin}.`
        : `The browser cannot reach the files at ${origin}. Check your connection, or tell an administrator.`;
      throw Object.assign(new Error(message), { status: 0 });
    }
    const failedLate = op in resultTags && request.responseXML?.documentElement.tagName !== resultTags[op];
    if (request.status < 300 && !failedLate) return request;

    // The error of a HEAD request has the type of XML but no body, and Chromium would log its attempt to parse that.
    const xml = request.responseText ? request.responseXML : null,
      error = new Error(this.describeError(xml) ?? `The server returned status ${request.status}.`);
    throw Object.assign(error, { status: request.status, code: elementText(xml, "Code") });
  }

  // describeError returns the text to show for an element of an S3 response that has a Code and a Message.
  describeError(element) {
    if (this.key) return elementText(element, "Message");
    // A full trash has the same error code as a full place.
    if (elementText(element, "QuotaScope") === "Trash") {
      return "The trash of this place is full. Empty it, or ask an administrator.";
    }
    return memberMessages[elementText(element, "Code")] ?? memberFallback;
  }

  // list yields the objects and folders under a prefix that sort after a key, in key order. With versions, it
  // yields all versions and delete markers, newest first. With recursive, it yields objects instead of folders.
  async *list(prefix, { after, versions, recursive, limit = batchSize } = {}) {
    for (let cursor = { after }; cursor; ) {
      const { responseXML: xml } = await this.send(versions ? "versions" : "list", prefix, {
        recursive,
        limit,
        ...cursor,
      });
      const entries = [...xml.querySelectorAll("Contents, Version, DeleteMarker, CommonPrefixes")].map(parseEntry);
      yield* entries.filter(e => !e.folder || e.key !== after).sort((a, b) => compareKeys(a.key, b.key));
      cursor =
        elementText(xml, "IsTruncated") === "true" &&
        (versions
          ? { after: elementKey(xml, "NextKeyMarker"), version: elementText(xml, "NextVersionIdMarker") }
          : { from: elementText(xml, "NextContinuationToken") });
    }
  }

  // histories yields the versions of each object under a prefix as one array, newest first.
  async *histories(prefix) {
    let history = [];
    for await (const version of this.list(prefix, { versions: true, recursive: true })) {
      if (history.length && history[0].key !== version.key) yield history.splice(0);
      history.push(version);
    }
    if (history.length) yield history;
  }

  // history returns the versions of one object, newest first.
  async history(key) {
    const { value } = await this.histories(key).next();
    return value?.[0].key === key ? value : [];
  }

  // first returns the first object or folder under a prefix, if there is one.
  async first(prefix) {
    return (await this.list(prefix, { limit: 1 }).next()).value;
  }

  // find returns the listing entry of an object, if it exists.
  async find(key) {
    const entry = await this.first(key);
    return entry?.key === key ? entry : undefined;
  }

  // checkNameUnused refuses a new file that has the name of a folder beside it, and the reverse. Apps that copy files
  // to a disk could not store both.
  async checkNameUnused(key) {
    const isFolder = key.endsWith("/"),
      kind = isFolder ? this.noun : "folder",
      other = await (isFolder ? this.find(key.slice(0, -1)) : this.first(key + "/"));
    if (other) throw new Error(`The ${kind} ${key.match(/([^/]*)\/?$/)[1]} is already there. Choose another name.`);
  }

  // restore copies a version over its object. A copy has the storage class and the redirect only if it names them.
  async restore(key, version) {
    const head = await this.send("head", key, { version });
    return this.send("restore", key, {
      version,
      storage_class: head.getResponseHeader("x-amz-storage-class"),
      redirect: head.getResponseHeader("x-amz-website-redirect-location"),
    });
  }

  // deleteAll deletes the given {key, version} entries in order, and returns each failure as {key, message, code}.
  // An entry without a version deletes the object, and one with a version removes that version permanently. onDeleted
  // is called with the key of each success, and with the ID of its delete marker if the bucket keeps versions.
  async deleteAll(entries, progress = () => {}, onDeleted = () => {}) {
    const failures = [],
      fitsXML = e => !/[\0-\x1f\ufffe\uffff]/.test(e.key);
    for (let first = 0; first < entries.length; first += batchSize) {
      progress(first);
      const batch = entries.slice(first, first + batchSize);
      failures.push(...(await this.#deleteBatch(batch.filter(fitsXML), onDeleted)));
      for (const { key, version } of batch.filter(e => !fitsXML(e))) {
        await this.send("delete", key, { version }).then(
          response => onDeleted(key, response.getResponseHeader("x-amz-version-id")),
          ({ message, code }) => failures.push({ key, message, code }),
        );
      }
    }
    return failures;
  }

  async #deleteBatch(entries, onDeleted) {
    if (!entries.length) return [];
    const element = (tag, text) =>
      text ? `<${tag}>${text.replace(/[<>&]/g, c => `&#${c.charCodeAt(0)};`)}</${tag}>` : "";
    const objects = entries.map(e => `<Object>${element("Key", e.key)}${element("VersionId", e.version)}</Object>`);
    const body = new TextEncoder().encode(`<Delete>${objects.join("")}</Delete>`);
    const { responseXML: xml } = await this.send("delete-many", "", { body, sha256: sha256(body) });
    if (xml?.documentElement.tagName !== "DeleteResult") {
      throw new Error(this.describeError(xml) ?? "The server did not confirm the deletion.");
    }
    for (const e of xml.querySelectorAll("Deleted")) {
      onDeleted(elementText(e, "Key"), elementText(e, "DeleteMarkerVersionId"));
    }
    return [...xml.querySelectorAll("Error")].map(e => ({
      key: elementText(e, "Key"),
      message: this.describeError(e),
      code: elementText(e, "Code"),
    }));
  }
}

// PersonalClient accesses one bucket with the permissions of the person who has signed in.
export class PersonalClient extends BucketClient {
  constructor(bucket) {
    super(bucket.name);
  }

  async settings() {
    return (await get("my/buckets")).find(b => b.name === this.bucket) ?? {};
  }

  get presignPath() {
    return "my/" + super.presignPath;
  }
}

const elementText = (element, tag) => element?.querySelector(tag)?.textContent;
const elementKey = (element, tag) => decodeURIComponent(elementText(element, tag));

const parseEntry = e =>
  e.tagName === "CommonPrefixes"
    ? { key: elementKey(e, "Prefix"), folder: true }
    : {
        key: elementKey(e, "Key"),
        size: Number(elementText(e, "Size") ?? 0),
        time: elementText(e, "LastModified"),
        etag: elementText(e, "ETag"),
        version: elementText(e, "VersionId"),
        noncurrent: elementText(e, "IsLatest") === "false",
        deleted: e.tagName === "DeleteMarker",
        renamed: elementText(e, "IsRenamed") === "true",
      };

// compareKeys orders keys by code point as S3 does. The operator < would compare UTF-16 code units.
export function compareKeys(a, b) {
  let i = 0;
  while (i < a.length && a[i] === b[i]) i++;
  return (a.codePointAt(i) ?? -1) - (b.codePointAt(i) ?? -1);
}

// take returns the first n values of an asynchronous iterator that satisfy a condition.
export async function take(iterator, n, condition = () => true) {
  const values = [];
  for await (const value of iterator) if (condition(value) && values.push(value) === n) break;
  return values;
}
