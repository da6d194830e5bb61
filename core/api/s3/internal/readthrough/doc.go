// Package readthrough consults the source of a bucket that is being imported, for objects that have not arrived yet.
//
// This package is not public API, and may change at any time.
package readthrough
