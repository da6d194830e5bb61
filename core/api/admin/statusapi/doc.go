// Package statusapi implements the status of the admin API: the state of a node, its disks and its space
// usage, and the diagnosis of its cluster.
//
// This package is not public API, and may change at any time.
package statusapi
