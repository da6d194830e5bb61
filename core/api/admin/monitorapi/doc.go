// Package monitorapi implements the admin operations for monitoring: health probes, metrics, traffic, the live
// trace, background jobs and alert destinations.
//
// This package is not public API, and may change at any time.
package monitorapi
