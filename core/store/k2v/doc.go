// Package k2v keeps items of concurrent values under two keys. The partition key decides where an item is
// stored; the sort key orders items inside a partition. No concurrent write is lost: a write replaces only
// the values that its causality token covers.
//
// The contract with the caller:
//
//  1. A write that returned no error is in every later read, or in its causal past: a value is dropped only
//     by a write whose context covers it.
//  2. A failed write may have happened, unless the error says otherwise. It never adds its value twice.
//  3. Every item has a limit of concurrent values and bytes. A client that writes without reading gets
//     ErrFull when it has filled its share.
//  4. Polls return each state at least once, however long the client was away.
//  5. The index follows the items within seconds, and matches them once writes stop.
//
// Only replicas of a partition write values, each in a local transaction, and then send them to a write
// quorum. DESIGN.md has the reasons.
package k2v
