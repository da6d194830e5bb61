// Package zipdownload sends folders as ZIP archives. This extension of S3 is described in
// docs/reference/limits.md.
//
// A download first builds an index of all its objects. The central directory needs that memory anyway, and this way
// the response has a length, and most failures occur while an error message can still be sent.
//
// A download is a client of S3. It makes a subrequest for each listing and each object, which inherits the verified
// signature and the connection of the outer request, and is rate-limited, authorized, rechecked and audited as if the
// client had sent it.
package zipdownload
