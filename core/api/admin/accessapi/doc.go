// Package accessapi implements the admin operations on the credentials of programs and operators: access keys,
// presigned URLs, admin tokens and sign-in links. It also explains access decisions, and serves the S3 requests
// of operators.
//
// This package is not public API, and may change at any time.
package accessapi
