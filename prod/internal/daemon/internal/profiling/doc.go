// Package profiling serves Go's runtime profiles on the admin socket.
package profiling
