// Package statusapi implements the status of the admin API: the state of a node and its cluster, their fault
// tolerance and space usage, and all warnings with their remedies.
//
// This package is not public API, and may change at any time.
package statusapi
