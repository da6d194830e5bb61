// Package certfile serves a TLS certificate from PEM files, and reloads it when they change.
//
// This package is not public API, and may change at any time.
package certfile
