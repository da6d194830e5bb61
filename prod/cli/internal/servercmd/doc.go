// Package servercmd implements the commands that configure and run a node: server, init, join and config.
//
// This package is not public API, and may change at any time.
package servercmd
