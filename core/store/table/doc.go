// Package table keeps replicated rows: CRDT tables that are partitioned by the hash of their partition key,
// or copied to every node.
//
// A row's value is a join semilattice, and merging is the only write. So replicas may receive rows in any
// order and any number of times. Rows of one partition key travel in a row batch. A replica applies a batch
// in one local transaction, so no reader sees a part of it.
//
// The contract with the caller:
//
//  1. [Tables.Write] returns without error only when the batch is durable on a write quorum. A voted row is
//     then newer than everything acknowledged before the write began; see package quorum.
//  2. [Tables.Fetch] asks a read quorum and joins the answers. It sends missing rows to replicas in the
//     background (read repair).
//  3. [ListRows] pages through the rows of a partition key, and folds common prefixes on the replicas.
//     [ScanRows] pages through all rows of a range.
//  4. A replica that missed a write gets it later (package repair).
//  5. Hooks of a [replica.Def] run inside the replica's transaction, on every replica, and see only that
//     transaction.
//
// Sources: Dynamo (quorums, read repair); Shapiro et al., "Conflict-free Replicated Data Types".
package table
