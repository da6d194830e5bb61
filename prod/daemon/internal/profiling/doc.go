// Package profiling serves Go's runtime profiles on the admin socket.
//
// This package is not public API, and may change at any time.
package profiling
