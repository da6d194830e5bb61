// Package block implements the replicated, content-addressed store for object data. A block is up to SizeMax
// bytes, is addressed by the BLAKE3 hash of its content, and is stored, optionally compressed, on the
// replicas that the cluster layout assigns to that hash. Identical blocks are stored once per replica.
//
// A block is kept for as long as it has a live, that is undeleted, reference ([Ref]). Each reference names an
// [Owner], such as an object version, and is a replicated table row stored on the block's own replicas by the
// same call that stores the block.
//
// If the layout has an erasure code, a block whose references are all coded is stored as Reed-Solomon fragments,
// one on each replica. A replica therefore holds either a copy or a fragment ([local.Holding]).
//
// This package holds the quorum and durability rules: where a block must be sent, and when a write counts as
// durable. Package [local] keeps the files and records of one node, package [transfer] moves blocks between nodes,
// and package repair runs the background jobs.
//
// [Store] is the entry point. Writers fill a [Buffer] from [transfer.ClientBuffers] and pass it to an [Upload].
// Readers use [Store.Get] or the [transfer.Fetcher], and [Store.DeleteReferences] deletes references.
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
//     it, starting with the blocks that have the fewest copies. A block without live references
//     is removed after a delay.
//  5. All transfers use buffers from fixed-size pools, which bounds a node's memory use.
//
// DESIGN.md describes the invariants and protocols.
//
// This package is not public API, and may change at any time.
package block
