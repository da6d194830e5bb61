// Package edge guards the HTTP handlers of a node against stalled and unencrypted clients, and against invariant
// violations.
package edge
