// Package alert notifies operators when a warning of the status appears or clears.
//
// Each node observes its own warnings, and the first reachable member also observes those about the cluster. A
// change that lasts is recorded in a ledger, which the nodes replicate among themselves without a quorum. The
// first reachable member sends the undelivered changes to each destination, and the others take over if it does
// not. Without a destination, the package runs no task and sends no message.
//
// DESIGN.md gives the guarantees and the reasons.
//
// This package is not public API, and may change at any time.
package alert
