// Package response sends S3 responses: headers, XML documents, streamed content and keep-alive whitespace.
//
// This package is not public API, and may change at any time.
package response
