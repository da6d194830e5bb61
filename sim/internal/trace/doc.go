// Package trace renders a simulation run for debugging: the tail of the log, a space-time diagram of the
// messages, and a timeline of client operations and node incarnations for the Chrome and Perfetto trace
// viewers.
//
// Tracing never changes the course of a run.
package trace
