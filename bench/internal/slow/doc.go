// Package slow connects many slow clients to a node and measures their effect on fast clients.
//
// This package is not public API, and may change at any time.
package slow
