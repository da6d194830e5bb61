// Package replica keeps the rows of one node: what a replica does alone, inside transactions of its kv store.
//
//  1. Rows are described by a [Def] and kept in a [Table]. Its hooks run on every replica, inside the
//     transaction that merges a row.
//  2. Merging is the only write. What a replica checks before depends on the row's [Origin].
//  3. A replica votes on rows with a Head: newest or superseded, once and for ever (package quorum).
//  4. A row that fails its checksum is neither absent nor old. Whatever needs it fails with [ErrUnreadable].
//  5. Each transaction keeps the Merkle tree of the rows up to date (package merkle).
//  6. Rows below the GC watermark that are missing here are gone. Others cannot bring them back.
//
// Package table asks replicas on other nodes, and package repair keeps them equal.
package replica
