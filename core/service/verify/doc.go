// Package verify reads and compares all copies of objects and K2V items, and produces a signed report.
//
// A scrub checks only the blocks that a node has on record. A verification starts from the objects that
// clients see, so it also finds copies that are missing without their node having noticed:
//
//  1. One node lists the versions in each bucket at a read quorum.
//  2. Each replica of the bucket reads its rows for those versions and returns the hashes of their content.
//     The responses are compared.
//  3. Each replica of each block reads its file and checks it against the hash. No content crosses the
//     network, so replicas are trusted to report honestly.
//  4. An object's number of copies is the minimum over its row and its blocks, counting only copies that were
//     actually read. During a layout migration, the replicas of all live layouts are asked.
//
// K2V items are found through the bucket's index of partition keys. Each replica of a partition key lists its own
// rows, verifies their checksums, and reports which writes they hold. An item's number of copies is the minimum,
// over its live values, of the replicas that hold the value or a later write that superseded it.
//
// Replicas queue any corrupt copy for repair. A full verification is a background job that resumes after a
// restart. A spot check is the same scan with a time limit, starting at a random bucket and random keys.
// Neither is a snapshot: objects and items written concurrently may be skipped. Multipart uploads in progress
// are not verified.
//
// This package is not public API, and may change at any time.
package verify
