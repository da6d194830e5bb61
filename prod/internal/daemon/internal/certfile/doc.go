// Package certfile serves a TLS certificate from PEM files, and reloads it when they change.
package certfile
