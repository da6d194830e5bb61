// Package fscheck explains a failed start that was caused by a read-only, full or unsuitable file system.
//
// This package is not public API, and may change at any time.
package fscheck
