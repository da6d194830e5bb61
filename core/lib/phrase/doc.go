// Package phrase formats the counts, sizes, lists and commands in messages for people, and reads the sizes and
// durations that people type.
//
// This package is not public API, and may change at any time.
package phrase
