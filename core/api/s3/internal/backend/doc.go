// Package backend declares the object operations and the quota checks that the S3 handlers use.
//
// This package is not public API, and may change at any time.
package backend
