// Package formatfile reads and writes the FORMAT file, which records the kind, format and feature level of a
// data directory.
//
// This package is not public API, and may change at any time.
package formatfile
