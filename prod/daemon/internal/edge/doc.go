// Package edge guards the HTTP handlers of a node against stalled and unencrypted clients, and against invariant
// violations.
//
// This package is not public API, and may change at any time.
package edge
