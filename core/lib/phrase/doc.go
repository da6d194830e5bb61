// Package phrase formats the counts, sizes, lists and commands in messages for people.
//
// This package is not public API, and may change at any time.
package phrase
