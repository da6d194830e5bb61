package check

import (
	"cmp"
	"fmt"
	"slices"

	"granary/sim/check/picture"
)

// ViolationKind classifies a Violation. Its values are stable, because tests and campaigns refer to them.
type ViolationKind string

// Violation kinds for objects and replicas.
const (
	// Stale means that a read returned a put that another put had superseded.
	Stale ViolationKind = "stale read"
	// Lost means that no read ever returned an acknowledged put, and a later read returned the previous
	// version.
	Lost ViolationKind = "lost update"
	// Resurrected means that a read returned a put that a deletion had superseded.
	Resurrected ViolationKind = "resurrection"
	// NonMonotonic means that the monotonic reads and writes of a key are not linearizable.
	NonMonotonic ViolationKind = "monotonic read went back"
	// ConditionViolated means that the conditional writes and the reads of a key are not linearizable.
	ConditionViolated ViolationKind = "condition not kept"
	// NeverWritten means that a read returned a value that was never written to that key.
	NeverWritten ViolationKind = "thin air"
	// FailedWriteSeen means that a read returned a write that had definitely failed.
	FailedWriteSeen ViolationKind = "failed write seen"
	// FutureRead means that a read returned a write that was called only after the read had returned.
	FutureRead ViolationKind = "value from the future"
	// WrongBytes means that the content, size or ETag of a read differs from the write.
	WrongBytes ViolationKind = "wrong bytes"
	// ListMissing means that a listing omits a key that must exist.
	ListMissing ViolationKind = "listing misses a key"
	// ListGhost means that a listing contains a key or common prefix that cannot exist.
	ListGhost ViolationKind = "listing shows a ghost"
	// ListStale means that a listing contains a superseded or impossible state of a key.
	ListStale ViolationKind = "listing shows a stale entry"
	// ListMalformed means that a page is out of order, outside the requested range or too long.
	ListMalformed ViolationKind = "malformed listing"
	// LockViolated means that a version disappeared before its lock expired.
	LockViolated ViolationKind = "lock not kept"
	// Unreadable means that a key with an acknowledged write could not be read at the end of the run.
	Unreadable ViolationKind = "unreadable at the end"
	// Diverged means that the replicas of a partition differ at the end of the run.
	Diverged ViolationKind = "replicas differ at the end"
	// Inconsistent means that "granary check" found a node's data to be inconsistent.
	Inconsistent ViolationKind = "unsound store"
	// Leaked means that garbage remains, or needed data is missing, at the end of the run.
	Leaked ViolationKind = "leak"
	// Destroyed means that a node dropped the last row, content or block file from which a version was recoverable.
	Destroyed ViolationKind = "data destroyed"
	// Exposed means that a row has reached more machines than its content, so that one loss would leave it unreadable.
	Exposed ViolationKind = "row outruns its content"
	// Incomplete means that a replica of an idle cluster lacks something that the layout assigns to it.
	Incomplete ViolationKind = "replica is incomplete"
	// Contradictory means that two records of the same fact disagree in an idle cluster.
	Contradictory ViolationKind = "records contradict each other"
	// DuplicateBlock means that a replica received a block twice in a run without faults.
	DuplicateBlock ViolationKind = "block received twice"
	// FalseAlarm means that a node reported a missing block in a run without faults.
	FalseAlarm ViolationKind = "false alarm"
)

// Violation is a breach of one of the store's guarantees.
type Violation struct {
	Kind ViolationKind
	Key  string // empty if a whole listing is wrong
	Op   int    // index of the operation that reveals the violation, or -1
	By   int    // index of the write that should have been observed, or -1
	Text string
	// Picture is set if porcupine has rejected the history. Violations of one key may share it.
	Picture *picture.Picture
}

// String describes the violation in one line.
func (v Violation) String() string {
	return fmt.Sprintf("%s: key %q, operation #%d: %s", v.Kind, v.Key, v.Op, v.Text)
}

// isPerKeyReadViolation reports whether v violates the per-key guarantee that Porcupine also checks.
func (v Violation) isPerKeyReadViolation() bool {
	switch v.Kind {
	case NonMonotonic, WrongBytes, LockViolated, ListMalformed, Unreadable, Diverged, Inconsistent,
		FailedAfterHealing, Leaked, NotLinearizable, Destroyed, Incomplete, Contradictory:
		return false
	}
	return v.Key != ""
}

func sortViolations(all []Violation) {
	slices.SortStableFunc(all, func(a, b Violation) int {
		return cmp.Or(cmp.Compare(a.Op, b.Op), cmp.Compare(a.Key, b.Key), cmp.Compare(a.Kind, b.Kind))
	})
}
