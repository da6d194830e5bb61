// Package display formats numbers, sizes, times and shell words for the output of the command line.
//
// This package is not public API, and may change at any time.
package display
