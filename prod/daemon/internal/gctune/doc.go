// Package gctune adapts Go's garbage collector to the heap of a node, and returns the memory of an idle node to
// the system.
//
// This package is not public API, and may change at any time.
package gctune
