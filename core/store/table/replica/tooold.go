package replica

import (
	"bytes"
	"errors"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
)

// A deletion is stored as a row, a tombstone, which wins the join (the merge of two states) against late copies
// of what it deleted. Once garbage collection has purged the tombstone, the checks in this file keep those
// copies out. They use the three marks of GCState, from the newest to the oldest. Up to the closed timestamp,
// new writes are refused. Up to the watermark, all replicas had the same rows. Up to the purge mark, tombstones
// may be gone.
//
// A replica is in sync once it has copied the rows that the layout assigns to it. A row's origin is the path by
// which it arrived, and selects the checks: closed for coordinators, readers and replicas that are not in sync;
// purged for in-sync replicas and decided conditional writes; and collected for the copy of a store with a
// lower watermark.

// tooOldError rejects a whole batch item because one of its rows is too old. It carries the replica's answer, whose Err
// is migration.ErrSyncing if the row is above the closed timestamp, and only below the floor of a syncing replica.
type tooOldError struct {
	quorum.WriteAnswer
	purged hlc.Stamp // the purge mark if the row is a tombstone below it, otherwise 0
}

// Error implements error.
func (o *tooOldError) Error() string {
	return fmt.Sprintf("row is too old: not newer than %v", o.Head)
}

// Unwrap returns quorum.ErrTooOld.
func (o *tooOldError) Unwrap() error { return quorum.ErrTooOld }

// IsTooOld reports whether err means that rows were refused because their timestamps are too old.
func IsTooOld(err error) bool { return errors.Is(err, quorum.ErrTooOld) }

// IsPrecaution reports whether err means that a replica which is not in sync has refused rows by its own clock alone.
// That is no evidence that the others would refuse them too.
func IsPrecaution(err error) bool {
	e, ok := errors.AsType[*tooOldError](err)
	return ok && e.Err != nil
}

// checkAge returns the portion of an incoming row that may be stored, with its encoding, or a *tooOldError.
// old is the encoded local row, or nil.
//
// A row at or below the closed timestamp is accepted only if it was pulled from an in-sync replica or would
// not change the local row. Tombstones that this replica has already purged are never accepted.
func (t *typedTable[T]) checkAge(tx *Tx, at Address, old []byte, incoming T, in []byte) (T, []byte, error) {
	check := checksByOrigin[tx.origin]
	isCollectable := t.def.Newest != nil && tx.closed != nil
	originIsChecked := check.closed || check.purged || check.collected
	if !isCollectable || !originIsChecked {
		return incoming, in, nil
	}

	// Almost all rows are newer than every closed timestamp of this node, and need no lookup of the GC state.
	if t.def.Oldest(incoming) > max(tx.closed.upperBound(), tx.unsyncedFloor) {
		return incoming, in, nil
	}

	g, err := tx.GCState()
	if err != nil {
		return incoming, in, err
	}

	// A late message could carry a row whose tombstone has been purged, so it must be above the closed
	// timestamp.
	age := t.def.Newest(incoming)
	if check.closed {
		if tx.origin != Coordinator { // the row is a join, which may contain old values
			age = t.def.Oldest(incoming)
		}
		if age <= max(g.Closed, tx.unsyncedFloor) {
			return incoming, in, t.refuseOldRow(tx, g, old, incoming, in)
		}
		return incoming, in, nil
	}

	// The remaining origins may deliver old rows. If a local row exists, the join applies its deletions.
	if old != nil {
		return incoming, in, nil
	}

	// A tombstone that this replica would retain, such as a part of an open upload, was lost and not purged.
	if t.def.AcceptRetained && check.purged {
		retained, err := t.def.Retain(&tx.Reader, at, incoming)
		if err != nil {
			return incoming, in, err
		}
		if retained {
			return incoming, in, nil
		}
	}

	// Storing a purged tombstone again would make the replicas pass it back and forth. The sender is told the
	// purge mark instead.
	if t.def.Tombstone(incoming) && age <= g.Purged {
		tx.closed.env.Sometimes("an old tombstone was left out", true)
		return incoming, in, &tooOldError{WriteAnswer: quorum.WriteAnswer{Vote: quorum.Stored}, purged: g.Purged}
	}

	// All replicas had the same values up to the watermark, so those of a missing row were deleted. Keep the
	// rest. From an in-sync replica, only a K2V item can contain such values.
	mayBeDeleted := t.splitsByAge // the row holds several values, each with its own age
	if !mayBeDeleted && check.collected {
		mayBeDeleted = !t.changedAfter(incoming, g.Watermark)
	}
	if !mayBeDeleted || t.def.Oldest(incoming) > g.Watermark {
		return incoming, in, nil
	}
	above, left := t.def.Above(incoming, g.Watermark)
	if !left {
		// The answer is positive, because this replica's state already supersedes the row.
		return incoming, in, &tooOldError{WriteAnswer: quorum.WriteAnswer{Vote: quorum.Stored}}
	}
	in, err = codec.Marshal(above)
	return above, in, err
}

// refuseOldRow rejects a row at or below the closed timestamp, unless merging it would not change the local row.
// An old tombstone without a local row is acknowledged but not stored, because this replica had it and purged
// it.
func (t *typedTable[T]) refuseOldRow(tx *Tx, g GCState, old []byte, incoming T, in []byte) error {
	if old != nil {
		joined, err := t.Join(old, in)
		if err != nil {
			return err
		}
		if bytes.Equal(joined, old) {
			return nil
		}
	}

	// A reader that writes back a purged tombstone needs a positive answer, or it could never reach its
	// quorum. The absence of the row is equivalent to the tombstone.
	newest := t.def.Newest(incoming)
	if old == nil && tx.origin != Coordinator && t.def.Tombstone(incoming) && newest <= g.Watermark {
		if t.def.Head == nil {
			return &tooOldError{WriteAnswer: quorum.WriteAnswer{Vote: quorum.Stored}}
		}
		return &tooOldError{WriteAnswer: quorum.WriteAnswer{Vote: quorum.Newest}}
	}

	// Tell the coordinator which timestamp to exceed. The floor of a syncing replica advances with the clock,
	// so without slack the retry would be too old again.
	e := &tooOldError{WriteAnswer: quorum.WriteAnswer{Vote: quorum.TooOld, Head: g.Closed}}
	if newest <= tx.unsyncedFloor {
		e.Head = max(e.Head, tx.unsyncedFloor+tx.closed.slack)
		if t.def.Oldest(incoming) > g.Closed {
			e.Err = migration.ErrSyncing
		}
	}
	return e
}

// RefusedLate is the Refusal code for a write whose request began at or before the closed timestamp.
const RefusedLate = "late"

var errLate = &Refusal{
	Code: RefusedLate,
	Msg:  "the request took too long and its data may have been garbage collected: retry with smaller parts",
}

// checkUploadAge refuses a coordinator's write if its upload began at or before the closed timestamp, because
// garbage collection may have deleted the uploaded data.
//
// Errors: errLate; migration.ErrSyncing if this replica is not in sync and cannot decide.
func (tx *Tx) checkUploadAge() error {
	if tx.origin != Coordinator {
		return nil
	}
	late, err := tx.atOrBelowMark(tx.began, func(g GCState) hlc.Stamp { return g.Closed })
	if late {
		return errLate
	}
	return err
}

// IsClosed reports whether this replica has closed a timestamp for the transaction's hash prefix. A replica that is
// copying the prefix adopts the closed timestamp of its source before the first row. It returns false for a zero
// timestamp.
func (tx *Tx) IsClosed(at hlc.Stamp) (bool, error) {
	if at == 0 || tx.closed == nil || at > tx.closed.upperBound() {
		return false, nil
	}
	g, err := tx.GCState()
	return err == nil && at <= g.Closed, err
}

// MayBeDeleted reports whether an incoming state with the given timestamp may have been deleted and purged, and so
// must not become a new row. A hook needs to ask, because an old state that loses its join is never refused.
func (tx *Tx) MayBeDeleted(at hlc.Stamp) (bool, error) {
	g, err := tx.GCState()
	limit := g.Watermark

	// A replica that is copying has adopted the closed timestamp, but not yet the watermark.
	if checksByOrigin[tx.origin].closed {
		limit = g.Closed
	}
	return err == nil && at <= limit, err
}

// WasCollected reports whether a row that was created at the given timestamp and is missing locally has been
// garbage collected. It returns false for a zero timestamp.
//
// Errors: migration.ErrSyncing if this replica is not in sync and cannot decide.
func (tx *Tx) WasCollected(created hlc.Stamp) (bool, error) {
	collected, err := tx.atOrBelowMark(created, func(g GCState) hlc.Stamp { return g.Watermark })

	// A request that repeats an old row has read it since the request began. If that was a moment ago, no purge delay
	// can have passed, and this replica merely has yet to copy the row.
	if errors.Is(err, migration.ErrSyncing) && tx.began != 0 && !tx.store.MayBeClosed(tx.began) {
		return false, nil
	}
	return collected, err
}

// atOrBelowMark reports whether a timestamp is at or below the GCState field that mark selects.
func (tx *Tx) atOrBelowMark(at hlc.Stamp, mark func(GCState) hlc.Stamp) (bool, error) {
	if at == 0 || tx.closed == nil || at > max(tx.closed.upperBound(), tx.unsyncedFloor) {
		return false, nil
	}
	g, err := tx.GCState()
	if err == nil && at > mark(g) && at <= tx.unsyncedFloor {
		err = fmt.Errorf("garbage collection state for %v is unknown: %w", at, migration.ErrSyncing)
	}
	return err == nil && at <= mark(g), err
}

// unsyncedFloor returns the timestamp up to which a replica that is not in sync refuses rows from
// coordinators and readers. Before it lost its store, the replica may have closed any timestamp up to this
// value. For a replacement store the limit also covers expedited garbage collection.
func (s *Store) unsyncedFloor(r kv.Reader) hlc.Stamp {
	if s.minAge == 0 {
		return 0
	}
	keep := s.minAge
	if guard, ok := migration.ReadGuard(r); ok && guard.Replacement {
		keep = min(keep, ExpeditedRequestMax)
	}
	return s.closed.now().Add(-keep)
}

// MayBeClosed reports whether garbage collection may have closed a timestamp on any replica, even if it was expedited.
// It returns false for a zero timestamp.
func (s *Store) MayBeClosed(at hlc.Stamp) bool { return at != 0 && at <= s.closedLimit() }

// closedLimit returns the highest timestamp that any replica may have closed, or 0 without garbage collection.
func (s *Store) closedLimit() hlc.Stamp {
	if s.minAge == 0 {
		return 0
	}
	return s.closed.now().Add(-min(s.minAge, ExpeditedRequestMax))
}

// AssumeClosed makes tx refuse every row that garbage collection may have closed on any replica, even if it was
// expedited. It is for a node that does not know the closed timestamp of tx's hash prefix, because it has yet to
// copy the prefix.
func (s *Store) AssumeClosed(tx *Tx) {
	tx.unsyncedFloor = s.closedLimit()
}
