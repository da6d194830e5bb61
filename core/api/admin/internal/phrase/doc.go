// Package phrase formats the counts, lists and commands in the messages of the admin API.
//
// This package is not public API, and may change at any time.
package phrase
