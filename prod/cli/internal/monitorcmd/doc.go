// Package monitorcmd implements the commands for alerts, background jobs, traffic and traces.
//
// This package is not public API, and may change at any time.
package monitorcmd
