// Package repair makes the replicas of rows equal again, from the side of one node.
//
//  1. Anti-entropy syncs with one partner after another, by Merkle trees of the rows. A replica that missed a
//     write is the next partner (hinted handoff).
//  2. [Repairer.TakeOver] gives a new replica the rows of an old one.
//  3. Row repair replaces unreadable rows with those of the other replicas. The scrub finds the ones that no
//     request reads.
//
// Package replica merges what comes, and says what is gone.
//
// Sources: Dynamo (Merkle trees, hinted handoff).
package repair
