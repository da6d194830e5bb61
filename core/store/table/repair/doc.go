// Package repair makes a node's table rows converge with the other replicas.
//
//  1. Anti-entropy syncs with one peer at a time by comparing Merkle trees. A replica that missed a write is
//     visited first (hinted handoff).
//  2. [Repairer.TakeOver] bootstraps a new replica by copying the rows of an existing replica.
//  3. Row repair replaces unreadable rows with copies from the other replicas. The scrub finds unreadable
//     rows that no request touches.
//
// Package replica merges the transferred rows and keeps deleted rows from being resurrected.
//
// Sources: Dynamo (Merkle trees, hinted handoff).
//
// This package is not public API, and may change at any time.
package repair
