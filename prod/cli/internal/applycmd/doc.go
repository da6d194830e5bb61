// Package applycmd implements the command that applies keys, buckets and settings from a manifest.
//
// This package is not public API, and may change at any time.
package applycmd
