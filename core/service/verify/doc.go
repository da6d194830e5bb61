// Package verify reads and compares all copies of objects, and signs what it has found.
//
// A scrub checks what one node knows that it has. A verification begins with what clients see, so it also
// finds copies of which their node knows nothing:
//
//  1. One node lists the versions of each bucket at a read quorum.
//  2. Each replica of the bucket reads its rows of these versions, and answers with the hashes of their
//     content. The answers are compared.
//  3. Each replica of each block reads its file, and compares it with the hash. No content crosses the
//     network, so the word of a replica is believed.
//  4. An object has as many copies as its row or block with the fewest. Only a copy that was read counts.
//     During a migration, the replicas of all live layouts are asked.
//
// Replicas queue the repair of what they find damaged. A full verification is a job, which goes on after a
// restart. A spot check is the same walk with a time limit, from a random bucket and random keys on. Neither
// is a snapshot: objects that are written meanwhile may be left out. K2V items and uploads in progress are
// not read.
package verify
