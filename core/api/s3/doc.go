// Package s3 implements the S3 endpoint: an http.Handler that translates S3 requests into calls to the object
// and bucket stores, and their results into S3 responses.
//
// This package has the steps that all requests share. The rest is under internal:
//
//   - operation lists the operations, and the headers and parameters that each accepts.
//   - request parses a request, response sends the response, and s3err and s3xml have their formats.
//   - access authenticates and authorizes a request, and is the only caller of handlers.
//   - buckets, objects, multipart and acl have the handlers. Each gets the response writer, the parsed request and
//     its authorization as arguments. ingest and readthrough have the steps that they share.
//   - guestupload and zipdownload are applications that use S3. Their routes stand beside those of S3.
//
// The contract with the caller:
//
//  1. Every request passes through the same steps in the same order: request ID, readiness, routing, header
//     and parameter validation, authentication, bucket lookup, authorization, and finally the operation. The
//     body is read only in the last step, except for the fields of a POST form, which carry its signature. A
//     CORS preflight request ends after routing, with a response from the bucket's rules. MinIO's health checks
//     and admin requests are recognized before these steps; see minio.go.
//  2. Headers, parameters and XML elements that affect stored data, access to it or its deletion are either
//     implemented or explicitly rejected. All others are ignored, because clients add new telemetry, version
//     and hint headers all the time. The tables in package operation list them, and the compatibility page is
//     generated from those tables. A configuration document must not contain any unknown element.
//  3. A read returns 200 or 206 only after its first block has been read. If a later block cannot be read,
//     the handler panics with http.ErrAbortHandler, which resets the connection so that the client notices
//     the truncation.
//  4. A write is acknowledged only after the store has completed it. The response to a copy or
//     CompleteMultipartUpload may begin earlier, with status 200 and whitespace; the document that follows is
//     the result or an error, after which the connection is reset. A listing begins in the same way while it
//     skips empty pages.
//  5. The signature, length and digests of a request body are verified as it is read. The store receives an
//     error from Read or Sums before it can commit an invalid body.
//  6. Memory per request is bounded: one copy buffer for a read, none for a write. Package request
//     limits headers and parameters, each handler the size of its document, and package intake the total memory
//     for the documents of all requests. Package zipdownload has the limits of ZIP downloads.
//
// A [Handler] is safe for concurrent use. It makes no decisions about data: the storage layers determine the
// contents of a key and the outcome of a write.
//
// This package is not public API, and may change at any time.
package s3
