// Package replica stores the table rows of a single node. It implements the operations that a replica
// performs locally, inside transactions of its kv store.
//
//  1. A [TableDef] describes a table, and [Register] turns it into a [Table]. The table's hooks run on every
//     replica, inside the transaction that merges a row.
//  2. Every write is a CRDT merge. The checks that precede the merge depend on the row's [Origin].
//  3. A table is voted if its rows carry a version, a [Head]. The replica then answers each write with a
//     vote: newest or superseded. A vote never changes (see package quorum).
//  4. A row that fails its checksum is unreadable. It is never treated as missing or stale: operations that
//     need the row fail with [ErrUnreadable].
//  5. Every transaction keeps the Merkle tree of the rows up to date (see package merkle).
//  6. A row that is older than the GC watermark and missing locally has been deleted, and other nodes cannot
//     resurrect it.
//
// Garbage collection keeps three timestamps per hash prefix, in a [GCState]. Up to the closed timestamp, the
// replica refuses new writes. Up to the GC watermark, all replicas are known to have had identical rows. Up
// to the purge mark, tombstones may have been removed. Each trails the previous one.
//
// Package table coordinates requests across replicas, and package repair makes the replicas converge.
//
// This package is not public API, and may change at any time.
package replica
