// Package lockstore implements the lock-based baseline, modelled on MinIO: a request locks its key at a
// majority of the replicas, reads or writes at a majority, and unlocks in the background.
//
// A write lock excludes all other locks; a read lock excludes only write locks. A request that acquires too
// few locks releases them and retries after a random backoff. Locks expire after a lease because their holder
// may have crashed, and a replica loses its locks when it crashes. Two requests may therefore hold the same
// lock, and a request may arrive after its lock has expired. Linearizability does not depend on the locks:
// the locking round also returns the highest version, and versions are unique (see package replica). Listing
// keys or buckets takes no lock.
//
// The mutant "lockstore/write without lock", used by the tests, skips the lock and its round.
package lockstore
