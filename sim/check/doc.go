// Package check verifies the consistency of an object store from recorded client histories: requests,
// responses and their order. It does not depend on the simulator, so histories may also come from real
// processes.
//
// # The guarantee
//
// A key is either absent or holds the content of one write. By default, each key of granary is linearizable, which
// [MonotonicReads] checks. Every level but [Eventual] also gives the weaker guarantee that is described here,
// read-after-write consistency: once a write has been acknowledged, every read returns that write or a write that was
// not yet acknowledged when it began. A write with an unknown outcome may take effect at any later time; a write that
// definitely failed never does.
//
// # The rule
//
// Every operation is an interval [call, return] of event numbers. A write precedes another operation if it
// was acknowledged before that operation was called. A write with an unknown outcome never returns, so it
// precedes no operation. Deletions write absence, and each key starts with an implicit deletion that precedes
// all operations. A read R may return the value of a write w if and only if
//
//	(1) w did not definitely fail,
//	(2) w was called before R returned, and
//	(3) there is no write w2 such that w precedes w2 and w2 precedes R.
//
// A read that observes absence, or only that an object exists, does not identify a write. It is legal if any
// write with that effect satisfies the rule. The value of a copy is identified by its ETag; a copy with an
// unknown outcome may have written any value of its source.
//
// The rule follows from the guarantee. Condition (3) is the guarantee itself: R must not return a write that
// was superseded before R began. Condition (2) excludes values from the future, and (1) excludes failed
// writes.
//
// This is the rule of a multi-writer regular register. R satisfies it exactly if all writes together with R
// alone have a total order that respects precedence and in which w is the last write before R. If some w2
// lies between w and R, it does so in every order. Otherwise the following order works: every write that
// precedes w or R, then w, then R, then the rest. Writes that precede R do not follow w, so they may be
// placed before w, and R precedes no write of the first group, because it returned after w was called. Each
// read is checked in isolation, so two reads may see two concurrent writes in different orders. The tests
// compare the rule with a brute-force implementation that enumerates the orders.
//
// # The checkers
//
//  1. [ReadAfterWriteDirect] checks each read against the rule in O(log n). It finds the latest call among the writes
//     acknowledged before R; a candidate is superseded if and only if it was acknowledged before that call.
//     It also compares bytes, sizes and ETags, and checks listings.
//  2. [ReadAfterWriteModel] checks the same guarantee with a sequential model whose state is the set of writes that a
//     read may currently return. A call adds its write, an acknowledgement removes the writes that were
//     already acknowledged at its call, and a read must find its value in the set. Calls and acknowledgements
//     are points in time, and each read is shrunk to a point of its interval at which it is legal, if there
//     is one. (Between the calls of candidate writes, the set only loses relevant members.) The search
//     therefore never branches, and a hot key costs no more than any other.
//  3. [CrossCheck] requires these two checkers to agree on every key.
//  4. [Durable] requires every key with an acknowledged write to be readable at the end.
//  5. [OpsSucceed] requires every operation to succeed once all faults are healed.
//  6. [ReplicasConverged] requires all replicas of a partition to be equal at the end.
//  7. [VersionLifetimes] requires each acknowledged version to be readable by its ID until it is deleted by that ID.
//  8. [ObjectLocksHold] requires a locked version to be readable until its lock expires, regardless of deletions.
//  9. [Linearizable] checks the stronger guarantee of an atomic register, for stores that claim it.
//  10. [MonotonicReads] does so for the reads and listings at the level [Monotonic].
//
// A listing is checked as a read of every key in its range. An entry is a read of that ETag and size during
// the interval of its page. A key that appears on no page is a read of absence, during the interval from the
// page of its lower neighbor to the page of its upper neighbor. A common prefix asserts that at least one key
// under it exists.
//
// A violation that porcupine has found or confirmed carries a [picture.Picture]. The searches for a linearization, and
// their pictures, omit each read during which a shorter read had the same result. That changes no verdict.
//
// Histories and checkers are not safe for concurrent use. Checkers never block or read a clock, and
// budgets are counted in steps, so verdicts are the same on every machine.
//
// This package is part of granary's public API.
package check
