// Package table implements replicated tables of CRDT rows, with leaderless quorum reads and writes. It is the
// metadata store underneath objects, buckets, access keys and K2V items.
//
// # Data model
//
// A row is addressed by a table, a partition key and a sort key. The hash of the partition key selects the
// replicas. A global table is replicated to every node instead, and only a subset of the nodes, the voters,
// count toward its quorums. Every write is a merge, or join, of the new value with the stored value. The join
// is commutative, associative and idempotent, so replicas may receive rows in any order and any number of
// times. Rows with the same partition key can be written as one batch, which each replica applies in a single
// local transaction.
//
// A table is defined by a [replica.TableDef] and added with [replica.Register]. Its hooks run on every
// replica, inside the transaction that merges a row, and can access only that transaction.
//
// In some tables, such as the table of objects, a write replaces the previous value, so a later write must
// win even if its node's clock is behind. The rows of these tables are called voted. Each carries a version,
// its [replica.Head], and each replica answers a write with a vote: whether that version is the newest that
// the replica has seen. A write that loses the vote is retried with a higher timestamp. The rows of all other
// tables, such as block lists, are unvoted: replicas simply merge them.
//
// A plain write is unconditional, whereas a conditional write depends on the row's current state. A deleted
// row remains as a tombstone until garbage collection purges it. Package replica defines the timestamps that
// control this: the closed timestamp, the GC watermark and the purge mark.
//
// # Operations
//
// Any node can coordinate any request through its [Tables].
//
//  1. [Tables.Write] succeeds only once the batch is durable on a write quorum. A voted row is then newer
//     than every write acknowledged before the call; see package quorum.
//  2. [Tables.WriteIf] is a linearizable compare-and-swap of one row, based on CASPaxos.
//  3. [Tables.Fetch] joins the replies of a read quorum, and updates stale replicas in the background (read
//     repair). [ReadOptions] select a stronger or weaker guarantee.
//  4. [ListRows] pages through the rows of a partition key that are not deleted, and can group them by common
//     prefix as S3 does. [ScanRows] and [ReadRanges] also return tombstones.
//  5. Global tables are read from the local copy, under a lease that bounds their staleness; see
//     [Tables.AwaitLease]. A node without a lease can still read its own copy; see [ReadOptions].
//
// Package replica stores the rows of one node (Tables.Store), package conditional coordinates conditional writes,
// package repair delivers writes that a replica missed (Tables.Repairer), and package gc purges tombstones.
// DESIGN.md describes the protocols.
//
// Sources: Dynamo (quorums, read repair); Shapiro et al., "Conflict-free Replicated Data Types".
//
// This package is part of granary's public API.
package table
