// Package table implements replicated tables of CRDT rows, with leaderless quorum reads and writes. It is the
// metadata store underneath objects, buckets, access keys and K2V items.
//
// # Data model
//
// A row is addressed by a table, a partition key and a sort key. The hash of the partition key selects the
// replicas; a global table is replicated to every node instead. Row values form a join semilattice, and every
// write is a merge, so replicas may receive rows in any order and any number of times. Rows with the same
// partition key can be written as one batch, which each replica applies in a single local transaction.
//
// A table is defined by a [replica.Def] and added with [replica.Register]. Its hooks run on every replica,
// inside the transaction that merges a row, and can access only that transaction.
//
// A voted row has a version, its [replica.Head], and each replica votes on whether a write of the row is the
// newest that it has seen. A write that loses the vote is retried with a higher timestamp, which preserves
// the order of writes despite clock skew.
//
// # Operations
//
// Any node can coordinate any request through its [Tables].
//
//  1. [Tables.Write] succeeds only once the batch is durable on a write quorum. A voted row is then newer
//     than every write acknowledged before the call; see package quorum.
//  2. [Tables.WriteIf] is a linearizable compare-and-swap of one row, based on CASPaxos.
//  3. [Tables.Fetch] joins the replies of a read quorum, and updates stale replicas in the background (read
//     repair). [WithConsistency] selects a stronger or weaker guarantee.
//  4. [ListRows] pages through the live rows of a partition key, folding common prefixes on the replicas.
//     [ScanRows] and [Ranges] also return tombstones.
//  5. Global tables are read from the local copy, under a lease that bounds their staleness; see
//     [Tables.AwaitLease].
//
// Package replica stores the rows of one node, package repair delivers writes that a replica missed, and
// package gc purges tombstones. DESIGN.md describes the protocols.
//
// Sources: Dynamo (quorums, read repair); Shapiro et al., "Conflict-free Replicated Data Types".
package table
