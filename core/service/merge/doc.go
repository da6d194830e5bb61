// Package merge records and checks an operator's decision to merge the replicas of a deadlocked cluster: one in which
// so many stores were rolled back or emptied that none has enough sources to catch up. Package rebalance copies the
// rows.
//
// It provides these guarantees; core/cluster/migration/DESIGN.md gives the reasons:
//
//  1. Only Merger.Approve starts a merge. It requires a deadlock, and a response from every member that is not lost.
//     Their layouts must agree, and each has taken a snapshot unless the operator waives that.
//  2. The approval is one durable write, after which the merge finishes by itself, whichever nodes crash.
//  3. An approval covers only the stores and the layout for which it was given. A further rollback needs a new one.
//  4. Before a merged store serves requests, every member knows of the merge. Lifecycle expiration and bucket
//     replication are then paused until an operator confirms; see package pause.
//  5. A merge stores nothing that version 0.1 cannot read, so it needs no feature level.
//
// This package is not public API, and may change at any time.
package merge
