// Package monitorcmd implements the commands for alerts, background jobs, traffic and traces.
package monitorcmd
