package replica

import (
	"bytes"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
)

// tooOld means that nothing of a row's item is stored, because the row is too old. It has the answer.
type tooOld struct {
	quorum.Answer
	purged hlc.Stamp // the purge mark, if the row is a tombstone up to that; else 0
}

// Error implements error.
func (o *tooOld) Error() string { return fmt.Sprintf("no newer than %v, which is too old", o.Head) }

// Unwrap returns the error that a coordinator gets.
func (o *tooOld) Unwrap() error { return quorum.ErrTooOld }

// checkAge returns the part of a row to store, with its encoding, or a *tooOld. old is the row that is here.
//
// Rows up to the closed timestamp come only by pulls from replicas in sync, unless they change nothing. Old
// tombstones do not come at all: this replica has removed them.
func (t *Table[T]) checkAge(tx *Tx, old []byte, incoming T, in []byte) (T, []byte, error) {
	check := checks[tx.origin]
	if t.def.Newest == nil || tx.closings == nil || !check.closed && !check.purged ||
		t.def.Oldest(incoming) > max(tx.closings.bound(), tx.late) {
		return incoming, in, nil
	}
	g, err := tx.GCState()
	if err != nil {
		return incoming, in, err
	}
	age := t.def.Newest(incoming)
	if check.closed {
		if tx.origin != Coordinator { // the row is a join, which may have old parts
			age = t.def.Oldest(incoming)
		}
		if age <= max(g.Closed, tx.late) {
			return incoming, in, t.refuseOld(tx, g, old, incoming, in)
		}
		return incoming, in, nil
	}
	if old != nil {
		return incoming, in, nil
	}
	if t.def.Tombstone(incoming) && age <= g.Purged {
		tx.closings.env.Sometimes("an old tombstone was left out", true)
		return incoming, in, &tooOld{quorum.Answer{Vote: quorum.Stored}, g.Purged}
	}
	if !t.cut || t.def.Oldest(incoming) > g.Watermark {
		return incoming, in, nil
	}
	above, left := t.def.Above(incoming, g.Watermark)
	if !left {
		return incoming, in, &tooOld{Answer: quorum.Answer{Vote: quorum.Stored}}
	}
	in, err = codec.Marshal(above)
	return above, in, err
}

// refuseOld refuses a row that is not newer than the closed timestamp, unless it changes nothing here. An old
// tombstone of which there is no row changes nothing, either: it was here.
func (t *Table[T]) refuseOld(tx *Tx, g GCState, old []byte, incoming T, in []byte) error {
	if old != nil {
		joined, err := t.Join(old, in)
		if err != nil || bytes.Equal(joined, old) {
			return err
		}
	}
	newest := t.def.Newest(incoming)
	if old == nil && tx.origin != Coordinator && t.def.Tombstone(incoming) && newest <= g.Watermark {
		if t.def.Head == nil {
			return &tooOld{Answer: quorum.Answer{Vote: quorum.Stored}}
		}
		return &tooOld{Answer: quorum.Answer{Vote: quorum.Newest}}
	}
	e := &tooOld{Answer: quorum.Answer{Vote: quorum.TooOld, Head: g.Closed}}
	if newest <= tx.late {
		e.Head = max(e.Head, tx.late+tx.closings.slack)
	}
	return e
}

// RefusedLate is the code of the refusal of a write that began too long ago.
const RefusedLate = "late"

var errLate = &Refusal{Code: RefusedLate,
	Msg: "the request took too long, and its data may be deleted: begin again, in smaller parts"}

// checkBegan refuses a write whose request began at the closed timestamp or before.
//
// Errors: errLate; migration.ErrSyncing if only other replicas can tell.
func (tx *Tx) checkBegan() error {
	if tx.origin != Coordinator {
		return nil
	}
	late, err := tx.upTo(tx.began, func(g GCState) hlc.Stamp { return g.Closed })
	if late {
		return errLate
	}
	return err
}

// Forgot reports whether a row that was created at a stamp, and is not here, was collected. For 0 it is
// false.
//
// Errors: migration.ErrSyncing if only other replicas can tell.
func (tx *Tx) Forgot(created hlc.Stamp) (bool, error) {
	return tx.upTo(created, func(g GCState) hlc.Stamp { return g.Watermark })
}

// upTo reports whether a stamp is up to one of the stamps of garbage collection.
func (tx *Tx) upTo(at hlc.Stamp, mark func(GCState) hlc.Stamp) (bool, error) {
	if at == 0 || tx.closings == nil || at > max(tx.closings.bound(), tx.late) {
		return false, nil
	}
	g, err := tx.GCState()
	if err == nil && at > mark(g) && at <= tx.late {
		err = fmt.Errorf("what ended since %v: %w", at, migration.ErrSyncing)
	}
	return err == nil && at <= mark(g), err
}

// lateUnsynced returns the stamp up to which a replica that is not in sync refuses the rows of coordinators
// and readers. It may have closed such timestamps before it lost its store; in a hurry, also younger ones.
func (s *Store) lateUnsynced(r kv.Reader) hlc.Stamp {
	if s.keep == 0 {
		return 0
	}
	keep := s.keep
	if guard, ok := migration.ReadGuard(r); ok && guard.Replacement {
		keep = min(keep, HurryMax)
	}
	return s.closings.now().Add(-keep)
}
