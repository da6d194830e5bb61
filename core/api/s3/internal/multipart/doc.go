// Package multipart implements S3 multipart uploads.
//
// This package is not public API, and may change at any time.
package multipart
