// Package repairapi implements the admin operations that check and repair stored data: verification, scrubs,
// lost blocks and rows, garbage collection and metadata snapshots.
//
// This package is not public API, and may change at any time.
package repairapi
