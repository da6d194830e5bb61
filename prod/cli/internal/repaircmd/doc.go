// Package repaircmd implements the commands that check and repair stored data, on a running or a stopped node.
//
// This package is not public API, and may change at any time.
package repaircmd
