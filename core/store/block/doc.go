// Package block implements the replicated, content-addressed store for object data. A block is up to SizeMax
// bytes, is addressed by the BLAKE3 hash of its content, and is stored, optionally compressed, on the
// replicas that the cluster layout assigns to that hash. Identical blocks are stored once per replica.
//
// A block is kept for as long as it has a live, that is undeleted, reference ([Ref]). Each reference names an
// [Owner], such as an object version, and is a replicated table row stored on the block's own replicas by the
// same call that stores the block.
//
// A presence record is an entry in a node's metadata store, not replicated, which states that the block's
// file is durable on that node. A block is present on a node if it has such a record. The stored form of a
// block is its plain or compressed content followed by one byte that identifies the encoding.
//
// If the layout has an erasure code, a block whose references are all coded is stored as Reed-Solomon fragments,
// one on each replica. A replica therefore holds either a copy or a fragment ([Holding]).
//
// [Store] is the entry point. A node calls [RegisterTables], [New], [Store.LoadJobState] and [Store.Start].
// Writers use [Store.BufferUpload] and an [Upload], which spares a slow uplink. Readers use [Store.Get] and
// [Store.NewDownloadReader], and [Store.DeleteReferences] deletes references. Four background jobs maintain
// the local [Disk]: resync fetches missing blocks, removal deletes unreferenced blocks, scrub detects
// corruption, and trim replaces copies with fragments.
//
// # Guarantees
//
//  1. [Store.Put] returns only when the block and its reference are durable on a write quorum.
//     Fragments count only if they survive the loss of any failure domain.
//  2. A block, compressed or not, is verified against its hash when a replica receives it and when it is
//     read. A replica verifies its existing copy before it skips a duplicate write. A fragment is verified by its
//     checksum, and content that was decoded from fragments against its hash.
//  3. A replica serializes all operations on one hash. A write first makes the file durable, then commits the
//     presence record and the reference in one transaction, and only then responds.
//  4. A replica fetches every block that has a live local reference but is neither present nor in transit to
//     it, starting with the blocks that have the fewest copies; [Store.CountMissing] counts them. A block
//     without live references is removed after a delay.
//  5. All transfers use buffers from fixed-size pools, which bounds a node's memory use.
//
// DESIGN.md describes the invariants and protocols.
//
// This package is not public API, and may change at any time.
package block
