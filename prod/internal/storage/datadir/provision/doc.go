// Package provision creates a single-node store without an operator. The store gets an access key, buckets, and the
// content of a file for granary apply.
//
// Creation takes several durable steps, and follows these rules:
//
//  1. It begins only in an empty data directory, with no trace of another store or cluster around it, and only
//     after the variables and the file have passed the checks that need no node.
//  2. The directory's FORMAT file, which is its first file, records that creation is under way. Every step can be
//     repeated, so the next start continues after a crash.
//  3. The node serves no request until that record has been removed. An unfinished store therefore has nothing that a
//     client or an operator has changed, and in a finished one, only a changed secret is applied.
//  4. The variables and the file may be corrected between attempts. If an earlier attempt has created something that
//     they no longer declare, such as public access, the start is refused. Nothing is deleted.
package provision
