// Package gctune adapts Go's garbage collector to the heap of a node, and returns the memory of an idle node to
// the system.
package gctune
