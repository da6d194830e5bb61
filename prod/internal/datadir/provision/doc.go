// Package provision creates a single-node store, with an access key and a bucket, without an operator.
//
// Creation takes several durable steps, and follows these rules:
//
//  1. It begins only in an empty data directory, with no trace of another store or cluster around it.
//  2. The directory's FORMAT file, which is its first file, records that creation is under way. Every step can be
//     repeated, so the next start continues after a crash.
//  3. The node serves no request until that record has been removed. An unfinished store therefore has nothing that a
//     client or an operator has changed, and a finished one is never touched again.
package provision
