// Package k2v implements the K2V key-value store, in which an item can hold several concurrent values. An
// item is addressed by a partition key, which selects its replicas, and a sort key, which orders the items of
// a partition.
//
// Each value is tagged with a dot: the ID of the replica that wrote it (its actor) and a time in
// milliseconds. A causal context holds the latest time per actor, and covers the values up to these times.
// Clients receive it as a causality token when they read, and send it back when they write. Concurrent writes
// are never lost: a write replaces only the values that its token covers. A poll waits for changes to an item
// or a range; for a range, an opaque marker records the writes that the client has already received.
//
// Guarantees:
//
//  1. A successful write is visible to every later read, unless it has been superseded. A value is dropped
//     only by a write whose causal context covers it.
//  2. A failed write may have taken effect, unless the error states otherwise. Its value is never added
//     twice.
//  3. The number and total size of an item's concurrent values are limited. A client that keeps writing
//     without reading eventually gets ErrFull.
//  4. Polls deliver an item's current state at least once, however long the client was disconnected.
//  5. The index, which lists a bucket's partition keys with their statistics, lags the items by seconds, and
//     converges once writes stop.
//
// A value is always written first on a replica of its partition, in a local transaction, and then replicated
// to a write quorum. DESIGN.md explains why.
//
// This package is not public API, and may change at any time.
package k2v
