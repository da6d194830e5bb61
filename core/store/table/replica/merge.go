package replica

import (
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/store/table/merkle"
)

// Refusal is a replica's refusal of a write, from a table's Validate hook. Every replica that knows the
// reason gives the same answer.
type Refusal struct {
	Code string // stable, for programs
	Msg  string // for people
}

// Error implements error.
func (r *Refusal) Error() string { return r.Msg }

// Is matches a Refusal of the same code.
func (r *Refusal) Is(target error) bool {
	o, ok := target.(*Refusal)
	return ok && o.Code == r.Code
}

// Batch is rows that travel together, in items that are refused alone.
type Batch struct {
	PK     []byte
	Items  [][]Row
	Origin Origin
	// StampMax is the newest stamp that a coordinator can have made by now.
	StampMax hlc.Stamp
	// Began is when the request began to store what the rows refer to; 0: they refer to nothing. What began
	// at the closed timestamp or before is refused for good, since garbage collection may have deleted it.
	Began hlc.Stamp
	Plan  migration.Plan
	// VoteAgain says that the batch was sent before, for another read set. What this replica voted then does
	// not count: it may not have been in sync, or no member of that set.
	VoteAgain bool
}

// Merge merges a batch in one transaction, and returns this replica's answer to each item. An item that is
// refused or too old changes nothing. A replica that is not in sync cannot know whether a row is the newest,
// so it does not vote.
func (s *Store) Merge(ctx context.Context, b Batch) ([]quorum.Answer, error) {
	answers := make([]quorum.Answer, len(b.Items))
	var after []func()
	inSync := true
	err := s.kv.Update(ctx, func(w kv.Writer) (err error) {
		if inSync, err = migration.AdmitWrite(s.env, w, b.Plan); err != nil {
			return err
		}
		for i, rows := range b.Items {
			tx := s.txOn(w, b.PK, &after)
			tx.origin, tx.stampMax, tx.began, tx.voteAgain = b.Origin, b.StampMax, b.Began, b.VoteAgain
			if !inSync {
				tx.late = s.lateUnsynced(w)
			}
			if answers[i], err = tx.mergeItem(rows, len(b.Items) == 1); err != nil {
				return err
			}
		}
		return nil
	})
	err = finish(after, err)
	if a, ok := declined(err); ok {
		answers[0], err = a, nil
	}
	for i := range answers {
		if !inSync && answers[i].Vote == quorum.Newest {
			answers[i].Vote = quorum.Stored
		}
	}
	return answers, err
}

// mergeItem merges an item. If nothing of it may be stored, the item alone is undone; or the whole
// transaction, if the item is all of it.
func (tx *Tx) mergeItem(rows []Row, alone bool) (quorum.Answer, error) {
	if alone {
		return tx.applyItem(rows)
	}
	answer, err := tx.try(rows)
	if a, ok := declined(err); ok {
		return a, nil
	}
	return answer, err
}

// declined returns the answer to an item of which nothing was stored, because it is refused or too old.
func declined(err error) (a quorum.Answer, ok bool) {
	var refusal *Refusal
	var old *tooOld
	switch {
	case errors.As(err, &refusal):
		return quorum.Answer{Vote: quorum.Refused, Err: refusal}, true
	case errors.As(err, &old):
		return old.Answer, true
	}
	return a, false
}

// applyItem merges the rows of an item and returns the answer of the voted row. It merges parts first, so
// that the rows that need them find them.
func (tx *Tx) applyItem(rows []Row) (quorum.Answer, error) {
	answer := quorum.Answer{Vote: quorum.Stored}
	if err := tx.checkBegan(); err != nil {
		return answer, err
	}
	for _, parts := range []bool{true, false} {
		for _, row := range rows {
			s, err := tx.registry.Schema(row.Table)
			if err != nil {
				return answer, err
			}
			if s.Derived() != parts {
				continue
			}
			if err := tx.applyRow(s, row, &answer); err != nil {
				return answer, err
			}
		}
	}
	return answer, nil
}

func (tx *Tx) applyRow(s Schema, row Row, answer *quorum.Answer) error {
	if _, name, n := s.Describe(); len(tx.pk) != n {
		return fmt.Errorf("table %s: partition key of %d bytes, want %d: %w", name, len(tx.pk), n,
			ErrMalformedRow)
	}
	b, err := s.apply(tx, Address{tx.pk, row.Sort}, row.Value)
	if err != nil {
		return err
	}
	if s.Voted() && b.Vote != quorum.Stored {
		*answer = b
	}
	return nil
}

// try merges rows, all of them or none.
func (tx *Tx) try(rows []Row) (quorum.Answer, error) {
	undo, after := &undoWriter{Writer: tx.w}, len(*tx.after)
	tx.w = undo
	answer, err := tx.applyItem(rows)
	if err != nil {
		undo.rollback()
		*tx.after = (*tx.after)[:after]
	}
	return answer, err
}

// Offer merges rows that another replica holds: all of them, or none. purged is 0, or the purge mark by which
// a tombstone was left out.
func (tx *Tx) Offer(origin Origin, rows []Row) (purged hlc.Stamp, err error) {
	tx.origin = origin
	_, err = tx.try(rows)
	var old *tooOld
	if errors.As(err, &old) {
		return old.purged, nil
	}
	return 0, err
}

// apply merges in into the local row and, for a coordinator's write, returns this replica's vote.
func (t *Table[T]) apply(tx *Tx, at Address, in []byte) (quorum.Answer, error) {
	incoming, err := t.Decode(in)
	if err != nil {
		return quorum.Answer{}, err
	}
	if tx.origin != Local && tx.closings != nil {
		if err := believe(tx.closings.clock, t.def.Name, t.exceed(incoming)); err != nil {
			return quorum.Answer{}, err
		}
	}
	if tx.room != nil && t.def.Data != nil && t.def.Data(incoming) && !tx.stores(t, at.Sort, in) {
		if err := tx.room(); err != nil {
			return quorum.Answer{}, err
		}
	}
	var rec record
	var old *T
	if stored := tx.stored(t.def.ID, at.Sort); stored != nil {
		if rec, err = codec.Load[record](stored, t.def.Kind); err != nil {
			return quorum.Answer{}, AtKey(tx.key, fmt.Errorf("table %s: %w", t.def.Name, err))
		}
		v, err := t.Decode(rec.Row)
		if err != nil {
			return quorum.Answer{}, err
		}
		old = &v
	}
	if checks[tx.origin].valid {
		if err := t.validate(tx, at, old, incoming); err != nil {
			return quorum.Answer{}, err
		}
	}
	above, in, err := t.checkAge(tx, rec.Row, incoming, in)
	if err != nil {
		return quorum.Answer{}, err
	}
	return t.merge(tx, at, rec, old, incoming, above, in)
}

// validate checks a coordinator's write: its stamp must not be too far ahead, and the table's own rule must
// accept it.
func (t *Table[T]) validate(tx *Tx, at Address, old *T, incoming T) error {
	if t.def.Head != nil {
		if s := t.def.Head(incoming).Stamp; s > tx.stampMax {
			return fmt.Errorf("table %s: stamp %v, at most %v here: %w; check the clocks of both nodes",
				t.def.Name, s,
				tx.stampMax, hlc.ErrAhead)
		}
	}
	if t.def.Validate != nil {
		return t.def.Validate(tx, at, old, incoming)
	}
	return nil
}

// errParts refuses a row if its parts are neither here nor in its batch.
var errParts = errors.New("row without its parts")

// merge merges what checkAge left of an incoming row, whose encoding is in.
func (t *Table[T]) merge(tx *Tx, at Address, rec record, old *T, incoming, above T, in []byte) (quorum.Answer,
	error) {
	key := tx.KeyOf(t.def.ID, at.Sort)
	var was merkle.Digest
	var entry []byte
	if old != nil { // before Join, which may reuse it
		was, entry = t.digestOfRecord(key, rec), t.entryOf(key, *old)
	}
	vote := t.vote(tx, &rec, old, above)
	joined, row := above, in
	if old != nil {
		before := *old
		joined = t.def.Join(before, above)
		var err error
		if row, err = codec.Marshal(joined); err != nil {
			return quorum.Answer{}, err
		}
	}
	rec.Row = row
	if t.def.Parts != nil {
		whole, err := t.def.Parts(&tx.Reader, at, joined, func(Row) {})
		if err != nil {
			return quorum.Answer{}, err
		}
		if rec.Lacks = !whole; rec.Lacks && checks[tx.origin].whole {
			return quorum.Answer{}, errParts
		}
	}
	stored, err := codec.Seal(t.def.Kind, t.def.Version, rec)
	if err != nil {
		return quorum.Answer{}, err
	}
	tx.w.Put(key, stored)
	t.tree(tx).Change(key, was, t.digestOfRecord(key, rec))
	reindex(tx.w, entry, t.entryOf(key, joined))
	if t.def.OnMerge != nil {
		if err := t.def.OnMerge(tx, at, old, incoming, joined); err != nil {
			return quorum.Answer{}, err
		}
	}
	return vote, t.closeAcceptor(tx, key, joined)
}
