// Package buckets implements the S3 operations that create, list and delete buckets, and those of their configuration.
//
// This package is not public API, and may change at any time.
package buckets
