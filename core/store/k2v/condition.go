package k2v

import (
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/quorum"
	"granary/core/lib/crdt"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// ConditionalMax bounds a value that is written under a condition, in bytes. An item that is full still fits
// one message with two of them.
const ConditionalMax = 128 << 10

// conditional is the node that dots of conditional writes name, whichever node makes them. These writes of an
// item follow each other, so their times increase.
const conditional uint64 = 1

// ErrPrecondition means that the present item does not meet the condition of a write. A *PreconditionFailed
// is one.
var ErrPrecondition = errors.New("the precondition does not hold")

// ErrConflict means that other conditional writes of the item were faster. Certainly nothing was written.
var ErrConflict = table.ErrConflict

// PreconditionFailed is an ErrPrecondition with the context of the present item.
type PreconditionFailed struct {
	Key  Key
	Seen crdt.Context
}

// Error implements error.
func (p *PreconditionFailed) Error() string { return fmt.Sprintf("%v: %v", p.Key, ErrPrecondition) }

// Unwrap returns ErrPrecondition.
func (p *PreconditionFailed) Unwrap() error { return ErrPrecondition }

// Condition is what must be true of an item for a write to happen.
type Condition struct {
	// Absent: the item was never written, or only deletions are left. Else Write.Seen must cover all that the
	// item has.
	Absent bool
	// Request identifies the client's request, the same in each of its attempts; zero: unknown. A write whose
	// first attempt succeeded succeeds again, although the condition does not hold any more.
	Request crdt.WriteID
}

// errDone means that an earlier attempt of the same request has succeeded.
var errDone = errors.New("an earlier attempt succeeded")

// InsertIf writes one value if the item meets a condition, and returns the item's new context. That is nil if
// an earlier attempt wrote the value, and others stand beside it by now.
//
// Of several conditional writes that have seen the same, at most one succeeds. A plain write that was
// acknowledged before the call counts for the condition. One beside it may not: then both values stay.
//
// Errors: *PreconditionFailed; ErrNoSuchItem if the client has seen an item that is gone; ErrConflict;
// ErrInvalid; bucket.ErrClosed; *quorum.Error, with quorum.ErrUnknown if the write may have happened.
// Cost: three rounds; one if the condition is false.
// Source: DESIGN.md, "Conditional writes".
func (s *Store) InsertIf(ctx context.Context, w Write, c Condition) (crdt.Context, error) {
	if err := s.check([]Write{w}); err != nil {
		return nil, err
	}
	if n := len(w.Value.Bytes); n > ConditionalMax {
		return nil, invalid("value of %v: %d bytes; at most %d under a condition", w.Key, n, ConditionalMax)
	}
	if c.Request == (crdt.WriteID{}) {
		c.Request = crdt.WriteID(s.env.Secret(len(c.Request)))
	}
	ctx, cancel := s.env.WithTimeout(ctx, replica.WriteTimeout)
	defer cancel()
	t := &attempt{Store: s, Write: w, Condition: c}
	row := replica.RowQuery{Table: replica.K2VItem, PK: itemPK(w.Bucket, w.PK), Sort: []byte(w.SK),
		Query: replica.Query{Name: fetchItem, Args: []byte(w.SK)}}
	_, err := s.tables.WriteIf(ctx, table.Conditional{Subject: w.Key.String(), Row: row, ID: c.Request,
		Judge: t.judge, Make: t.propose})
	if err != nil && !errors.Is(err, errDone) {
		return nil, err
	}
	s.env.Sometimes("a conditional k2v write was repeated", err != nil)
	item := t.next
	if err != nil {
		item = t.now
	}
	// Reads ask for items, not for what is decided about them. So a write quorum must have the value.
	stored, err := s.rows.items.Row(row.Sort, item)
	if err == nil {
		err = s.replicate(ctx, []mergePart{{PK: row.PK, Rows: []replica.Row{stored}}}, w.Key.String())
	}
	if err != nil {
		return nil, quorum.Incomplete(w.Key.String(), err)
	}
	return writtenIn(item.State, c.Request).Seen, nil
}

// attempt is a conditional write under way.
type attempt struct {
	*Store
	Write
	Condition
	now  itemRow // the item that was judged last
	next itemRow // what was proposed last, to be joined with the item
}

// judge returns why the write must not happen, from the present item; nil if it may.
func (t *attempt) judge(f *table.Fetched) (err error) {
	if t.now, _, err = table.Joined(f, t.rows.items, []byte(t.SK)); err != nil {
		return err
	}
	state, seen := t.now.State, t.now.State.Context()
	latest := t.latest()
	if err := checkSeen(t.Seen, seen, latest); err != nil {
		return err
	}
	after, _ := state.Write(conditional, 0, t.Seen, crdt.DVVSValue{ID: t.Request})
	switch {
	case state.Has(t.Request):
		return errDone
	case t.Absent && !t.now.live():
		return nil
	case !t.Absent && t.now.empty() && len(t.Seen) > 0:
		return fmt.Errorf("%v: %w", t.Key, ErrNoSuchItem)
	case !t.Absent && writtenIn(after, t.Request).Only:
		return nil
	}
	return &PreconditionFailed{t.Key, seen}
}

// propose returns the item that the write leaves. It supersedes all that was judged, and no other value.
func (t *attempt) propose(h replica.Head) ([]replica.Row, error) {
	state, _ := crdt.DVVS{}.Write(conditional, timeOf(h.Stamp), t.Seen.Join(t.now.State.Context()),
		crdt.DVVSValue{ID: t.Request, Deleted: t.Value.Deleted, Bytes: t.Value.Bytes})
	// The chain of conditional writes began at a purge mark. Every replica has seen all writes up to that.
	t.next = itemRow{PK: t.PK, State: state.Raise(timeOf(h.Root.Stamp)), Last: h}
	row, err := t.rows.items.Row([]byte(t.SK), t.next)
	return []replica.Row{row}, err
}
