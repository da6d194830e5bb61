package k2v

import (
	"context"
	"errors"
	"fmt"

	"granary/core/lib/crdt"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// ConditionalMax is the maximum size of a conditionally written value in bytes. A full item plus two such
// values still fits into one message.
const ConditionalMax = 128 << 10

// conditionalActor is the node ID in the dots of all conditional writes, whichever node coordinates them. The
// conditional writes of an item are totally ordered, so their times increase.
const conditionalActor uint64 = 1

// ErrPrecondition means that an item does not satisfy the condition of a write. *PreconditionFailed wraps it.
var ErrPrecondition = errors.New("the precondition does not hold")

// ErrConflict means that a conditional write lost against concurrent conditional writes of the item. It
// definitely had no effect.
var ErrConflict = table.ErrConflict

// PreconditionFailed is an ErrPrecondition that carries the item's current causal context.
type PreconditionFailed struct {
	Key  Key
	Seen crdt.Context
}

// Error implements error.
func (p *PreconditionFailed) Error() string { return fmt.Sprintf("%v: %v", p.Key, ErrPrecondition) }

// Unwrap returns ErrPrecondition.
func (p *PreconditionFailed) Unwrap() error { return ErrPrecondition }

// Condition is the precondition of a conditional write.
type Condition struct {
	// Absent requires that the item was never written or has only deletions. If Absent is false, Write.Seen
	// must cover all values of the item.
	Absent bool
	// Request is an idempotency key that is the same in every retry of a client's request, or zero if there
	// is none. The retry of a successful write succeeds even though the condition no longer holds.
	Request crdt.WriteID
}

// errAlreadyApplied means that an earlier attempt of the same request has succeeded.
var errAlreadyApplied = errors.New("an earlier attempt succeeded")

// InsertIf writes a value if the item satisfies a condition, and returns the item's new causal context. The
// context is nil if an earlier attempt wrote the value and the item has since gained concurrent values.
//
// At most one of several conditional writes with the same context succeeds. The condition takes into account
// every plain write that was acknowledged before the call. It may miss a concurrent plain write, in which
// case both values are kept.
//
// Errors: *PreconditionFailed; ErrNoSuchItem if the client's context refers to an item that no longer exists;
// ErrConflict; ErrInvalid; bucket.ErrWriteLocked; *quorum.Error, which matches quorum.ErrUnknown if the write may
// have taken effect.
// Cost: three round trips, or one if the condition is false.
// Source: DESIGN.md, "Conditional writes".
func (s *Store) InsertIf(ctx context.Context, w Write, c Condition) (crdt.Context, error) {
	if err := s.validateWrites([]Write{w}); err != nil {
		return nil, err
	}
	if n := len(w.Value.Bytes); n > ConditionalMax {
		return nil, invalidf("value of %v: %d bytes; at most %d in a conditional write", w.Key, n, ConditionalMax)
	}
	if c.Request == (crdt.WriteID{}) {
		c.Request = crdt.WriteID(s.Env.Secret(len(c.Request)))
	}

	ctx, cancel := s.Env.WithTimeout(ctx, replica.WriteTimeout)
	defer cancel()
	t := &conditionalWrite{Store: s, Write: w, Condition: c}
	row := replica.RowQuery{
		Table: replica.K2VItem,
		PK:    itemPK(w.Bucket, w.PK),
		Sort:  []byte(w.SK),
		Query: replica.Query{Name: fetchItem, Args: []byte(w.SK)},
	}
	probe, err := s.Rows.items.EncodeRow(row.Sort, itemRow{})
	if err != nil {
		return nil, err
	}
	_, err = s.Tables.WriteIf(ctx, table.ConditionalWrite{
		Subject:    w.Key.String(),
		Row:        row,
		ID:         c.Request,
		Check:      t.checkCondition,
		Build:      t.buildRows,
		Probe:      []replica.Row{probe},
		UseReserve: w.UseReserve,
	})
	if err != nil && !errors.Is(err, errAlreadyApplied) {
		return nil, err
	}

	s.Env.Sometimes("a conditional k2v write was repeated", err != nil)
	item := t.proposed
	if err != nil {
		item = t.current
	}
	return writeResultOf(item.State, c.Request).Seen, nil
}

// conditionalWrite holds the state of an InsertIf call.
type conditionalWrite struct {
	*Store
	Write
	Condition
	current  itemRow // the item on which the condition was last evaluated
	proposed itemRow // the last proposed row, to be joined with the item
}

// checkCondition evaluates the condition against the fetched item, and returns an error if the write must not
// proceed.
func (w *conditionalWrite) checkCondition(f *table.FetchResult) (err error) {
	if w.current, _, err = table.DecodeRow(f, w.Rows.items, []byte(w.SK)); err != nil {
		return err
	}
	state, seen := w.current.State, w.current.State.Context()
	latest := w.maxTokenTime()
	if err := checkToken(w.Seen, seen, latest); err != nil {
		return err
	}

	after, _ := state.Write(conditionalActor, 0, w.Seen, crdt.DVVSValue{ID: w.Request})
	switch {
	case state.HasWrite(w.Request):
		return errAlreadyApplied
	case w.Absent && !w.current.isLive():
		return nil
	case !w.Absent && w.current.isEmpty() && len(w.Seen) > 0:
		return fmt.Errorf("%v: %w", w.Key, ErrNoSuchItem)
	case !w.Absent && writeResultOf(after, w.Request).Only:
		return nil
	}
	return &PreconditionFailed{w.Key, seen}
}

// buildRows returns the row to propose. Its value supersedes exactly the values on which the condition was
// evaluated.
func (w *conditionalWrite) buildRows(h replica.Head) ([]replica.Row, error) {
	state, _ := crdt.DVVS{}.Write(conditionalActor, stampToDotTime(h.Stamp), w.Seen.Join(w.current.State.Context()),
		crdt.DVVSValue{ID: w.Request, Deleted: w.Value.Deleted, Bytes: w.Value.Bytes})
	// The root of the chain of conditional writes is a purge mark, and every replica has seen all writes up
	// to that mark.
	w.proposed = itemRow{PK: w.PK, State: state.RaiseFloor(stampToDotTime(h.Root.Stamp)), Last: h}
	row, err := w.Rows.items.EncodeRow([]byte(w.SK), w.proposed)
	return []replica.Row{row}, err
}
