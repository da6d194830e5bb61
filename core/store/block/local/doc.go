// Package local stores the blocks of one node: their files, presence records and references. It uses the disks and
// the metadata store, and never the network.
//
// A presence record is an entry in a node's metadata store, not replicated, which states that the block's
// file is durable on that node. A block is present on a node if it has such a record. The stored form of a
// block is its plain or compressed content followed by one byte that identifies the encoding.
//
// [Index] maintains the records, together with the durable queues of blocks to fetch ([RepairQueue]), remove
// ([DeleteQueue]) and trim ([TrimQueue]). [Store] performs every operation that involves both a file and a record.
// [Codec] converts and verifies stored forms, and [Memory] provides the buffers. A node calls [RegisterTables], [New]
// and [Index.LoadBacklogs].
//
// # Guarantees
//
//  1. All changes to the file and the presence record of one hash are serialized by the hash lock, which is private
//     to this package.
//  2. A record never claims more than the disk holds, even after a crash. A file is written before it is recorded,
//     and its record is changed before it is removed or trimmed.
//  3. The queues change in the same transaction as the references.
//
// ../DESIGN.md describes the invariants.
//
// This package is not public API, and may change at any time.
package local
