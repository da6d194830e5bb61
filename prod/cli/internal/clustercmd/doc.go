// Package clustercmd implements the commands for the members of a cluster: node, upgrade and clock.
//
// This package is not public API, and may change at any time.
package clustercmd
