// Package layout computes and validates data placement: the table that assigns each partition of the key
// space to storage nodes.
//
// A row's partition key is hashed. The first 16 bits of the hash are its [Prefix], and the leading bits of
// the prefix select its [Partition]. A layout [Version] maps every partition to a fixed number of distinct
// nodes (replicas), spread over a minimum number of zones. A zone is a failure domain, such as a building or
// a rack.
//
// Operators give each node a [Role] (its zone and capacity) and choose cluster-wide [Params]. Their edits
// collect in [StagedChanges] until [Assign] computes the next version from them. The cluster then agrees on
// that version by consensus; it is immutable and identified by its [Hash]. While data migrates, the old and
// the new version are both live, and a write needs a quorum in each. [QuorumSet] describes these quorums, and
// [TransferRounds] orders the data transfers.
//
// A node's load is the number of partitions that it stores. The partition size is the number of bytes that
// every partition can grow to before some node is full, so the usable capacity is that size times the number
// of partitions. The tolerance is the fraction of the best possible usable capacity that an operator is
// willing to give up in order to move less data.
//
// A layout may have an [ErasureCode]. Each replica of a partition then has a position, which is the number of
// the fragment that it stores of each erasure-coded block.
//
// The package guarantees:
//
//  1. Size: with zero tolerance, no valid table has larger partitions, and therefore more usable capacity
//     (Theorem 1 of DESIGN.md). Optimality follows from two inequalities, so any node can check a table that
//     it receives with [Version.Validate].
//  2. Validity: the replicas of a partition are on distinct nodes in at least MinZones zones, and no node is
//     assigned more than its capacity.
//  3. Movement: no table with the same partition size moves fewer replicas from the previous table. If every
//     node can still hold its replicas at the new size, and the zone constraint still holds, no data moves.
//  4. Determinism: Assign is a pure function of its arguments, independent of the order of roles. It uses
//     only integer arithmetic and breaks ties by NodeID. Each version records the [Algorithm] that produced
//     it, so a node can distinguish a newer algorithm from a bug.
//  5. Dispersion: within these constraints, each node shares partitions with as many other nodes as possible,
//     and as evenly as a bounded search can achieve, which speeds up rebuilding a lost node.
//  6. Stable positions: a node that stays in a partition keeps its position, unless the number of replicas
//     has fallen to that position or below. Positions never cause a move.
//
// This package is part of granary's public API.
package layout
