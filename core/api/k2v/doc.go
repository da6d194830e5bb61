// Package k2v implements the K2V HTTP API, which stores items of concurrent values under a partition key and
// a sort key. It uses JSON and is compatible with existing K2V clients. docs/reference/k2v.md describes the
// API for users.
//
// Every request passes these checks in order, and the first failure determines the response:
//
//  1. The node is ready.
//  2. The method, path and parameters name a K2V operation. A CORS preflight request ends here, with a
//     response from the bucket's rules.
//  3. The signature is valid for the service "k2v" and this region.
//  4. The bucket exists, and the access key has the required read or write permission.
//  5. The body is within the size limit, matches the signature, and parses.
//
// Errors are returned as JSON, with a stable code and a message that names the offending field. The error for
// a failed write states whether the write may have taken effect.
//
// This package is not public API, and may change at any time.
package k2v
