// Package s3err defines the error responses of S3, and maps the errors of the lower layers to them.
//
// This package is not public API, and may change at any time.
package s3err
