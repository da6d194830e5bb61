package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/store/table/rowkey"
)

// Acceptor is this replica's part in deciding which state follows the present one of a row. It exists only
// while a conditional write is open.
// Source: DESIGN.md, "Conditional writes"; CASPaxos (Rystsov, 2018).
type Acceptor struct {
	// Promised: nothing is accepted under a lower ballot.
	Promised Ballot    `cbor:"1,keyasint"`
	Accepted *Proposal `cbor:"2,keyasint,omitempty"`
	// Query reads the row, for whoever has to finish what its coordinator began.
	Query Query `cbor:"3,keyasint"`
}

// Query is a named read of a row with what belongs to it.
type Query struct {
	Name string `cbor:"1,keyasint"`
	Args []byte `cbor:"2,keyasint"`
}

// Proposal is a state that may be decided to follow Head.Replaced.
type Proposal struct {
	Ballot Ballot `cbor:"1,keyasint"` // under which it was accepted
	Head   Head   `cbor:"2,keyasint"`
	Rows   []Row  `cbor:"3,keyasint,omitempty"` // the row batch, the voted row last
	// Fast says that it was accepted without a promise before: only all replicas together have decided it.
	// Source: Fast Paxos (Lamport, 2006), with all replicas as the fast quorum.
	Fast bool `cbor:"4,keyasint,omitempty"`
	// Lasting says that the rows before the voted one stay valid after a plain write has replaced it.
	// Source: ../DESIGN.md, "Lasting proposals".
	Lasting bool `cbor:"5,keyasint,omitempty"`
}

// Size is the approximate size of the rows, in bytes.
func (p *Proposal) Size() (n int64) {
	for _, row := range p.Rows {
		n += int64(len(row.Value) + len(row.Sort) + 16)
	}
	return n
}

var kindAcceptor = codec.Register(0x24, 1, "acceptor of a row")

// keyAcceptor begins the keys of acceptors; a row's local key follows.
var keyAcceptor = []byte("\x01table/acceptor/")

func acceptorKey(row []byte) []byte { return append(bytes.Clone(keyAcceptor), row...) }

func loadAcceptor(r kv.Reader, row []byte) (a Acceptor, open bool, err error) {
	stored := r.Get(acceptorKey(row))
	if stored == nil {
		return a, false, nil
	}
	if a, err = codec.Load[Acceptor](bytes.Clone(stored), kindAcceptor); err != nil {
		err = fmt.Errorf("acceptor of row %.160x: %w", row, err)
	}
	return a, true, err
}

func (a *Acceptor) put(w kv.Writer, row []byte) error {
	sealed, err := codec.Seal(kindAcceptor, 1, a)
	if err == nil {
		w.Put(acceptorKey(row), sealed)
	}
	return err
}

// Acceptor returns the acceptor of a row here; open is false if nothing is being decided.
func (r *Reader) Acceptor(id ID, sort []byte) (a Acceptor, open bool, err error) {
	return loadAcceptor(r.kv, r.KeyOf(id, sort))
}

// RowQuery names a row that may be written under conditions, and the read of it.
type RowQuery struct {
	Table ID     `cbor:"1,keyasint"`
	PK    []byte `cbor:"2,keyasint,omitempty"`
	Sort  []byte `cbor:"3,keyasint"`
	Query Query  `cbor:"4,keyasint"`
}

// EachOpen calls f for the open rows of a key range, until it returns false.
func (r *Registry) EachOpen(at kv.Reader, in rowkey.Range, f func(RowQuery, Acceptor) bool) (failed error) {
	at.Ascend(acceptorKey(in.Lo), acceptorKey(in.Hi), func(k, stored []byte) bool {
		key := bytes.Clone(k[len(keyAcceptor):])
		a, err := codec.Load[Acceptor](bytes.Clone(stored), kindAcceptor)
		if err != nil {
			failed = fmt.Errorf("acceptor of row %.160x: %w", key, err)
			return false
		}
		s, address, err := r.Locate(key)
		if err != nil {
			failed = err
			return false
		}
		id, _, _ := s.Describe()
		return f(RowQuery{Table: id, PK: address.PK, Sort: address.Sort, Query: a.Query}, a)
	})
	return failed
}

// forgetAcceptors deletes the acceptors of prefixes whose rows now belong to other nodes.
func forgetAcceptors(w kv.Writer, first, last layout.Prefix) {
	in := rowkey.Under(first, last)
	kv.DeleteRange(w, acceptorKey(in.Lo), acceptorKey(in.Hi))
}

// checkAcceptor checks the record of an acceptor. known is false if it is none.
func checkAcceptor(key, value []byte) (known bool, err error) {
	row, ok := bytes.CutPrefix(key, keyAcceptor)
	if !ok {
		return false, nil
	}
	a, err := codec.Load[Acceptor](value, kindAcceptor)
	switch {
	case err != nil:
	case len(row) < rowkey.GroupLen || row[0] != rowkey.First:
		err = errors.New("an acceptor where no row can be")
	case a.Accepted != nil && a.Promised.Compare(a.Accepted.Ballot) < 0:
		err = errors.New("it has accepted a proposal above its promise")
	}
	return true, err
}

// State is what a row says about its conditional writes. The zero State with Gone is that of a missing row.
type State struct {
	Head    Head
	Gone    bool   // a tombstone, no row, or a table without votes: a new state may follow the purge mark
	Decided Ballot // see Def.Decided
	// Lasted is as in Def.Lasted.
	Lasted Position
}

// Next returns the head of a conditional write that replaces the state, as [Head.Next] does.
//
// purged is the purge mark. Whatever was deleted up to it must lose against the new state, also where its
// tombstone is gone. So a write that follows such a deletion begins a new chain at the purge mark. It still
// records the conditional writes after the mark, whose coordinators may be waiting for their outcome.
func (s State) Next(purged, stamp hlc.Stamp, id [16]byte) Head {
	mark := Head{Stamp: purged, ID: lastID}
	if !s.Gone || s.Head.Compare(mark) >= 0 {
		return s.Head.Next(stamp, id)
	}
	if s.Head.Stamp <= purged {
		return mark.Next(stamp, id)
	}
	next := mark.Next(max(stamp, s.Head.Stamp+1), id)
	copy(next.Past[:], s.Head.history())
	return next
}

// Admits reports whether a proposed head follows the state.
func (s State) Admits(next Head) bool {
	base := next.Replaced()
	return base.Compare(s.Head) == 0 || base.ID == lastID && s.Gone && s.Head.Compare(base) < 0
}

// Over reports whether a proposal is no longer open. It was decided and is in the row, or was replaced since,
// or it can never be decided.
func (s State) Over(p *Proposal) bool {
	return s.passed(p) || p.Ballot.Compare(s.Decided) <= 0
}

// Conditional implements Schema.
func (t *Table[T]) Conditional() bool { return t.def.Decide != nil }

// State implements Schema.
func (t *Table[T]) State(row []byte) (State, error) {
	if row == nil {
		return State{Gone: true}, nil
	}
	v, err := t.Decode(row)
	if err != nil {
		return State{}, err
	}
	return t.stateOf(v), nil
}

func (t *Table[T]) stateOf(v T) State {
	if !t.Voted() {
		return State{Head: t.def.Last(v), Gone: true, Decided: t.def.Decided(v)}
	}
	s := State{Head: t.def.Head(v), Gone: t.def.Tombstone != nil && t.def.Tombstone(v),
		Decided: t.def.Decided(v)}
	if t.def.Lasted != nil {
		s.Lasted = t.def.Lasted(v)
	}
	return s
}

// Decide implements Schema.
func (t *Table[T]) Decide(row []byte, b Ballot) ([]byte, error) {
	var v T
	if row != nil {
		var err error
		if v, err = t.Decode(row); err != nil {
			return nil, err
		}
	}
	return codec.Marshal(t.def.Decide(v, b.Higher(t.def.Decided(v))))
}

// check implements Schema: it refuses a proposed row as if a coordinator wrote it.
func (t *Table[T]) check(tx *Tx, at Address, in []byte) error {
	incoming, err := t.Decode(in)
	if err != nil {
		return err
	}
	if tx.room != nil && t.def.Data != nil && t.def.Data(incoming) && !tx.stores(t, at.Sort, in) {
		if err := tx.room(); err != nil {
			return err
		}
	}
	old, ok, err := t.Get(&tx.Reader, at.Sort)
	if err != nil {
		return err
	}
	if !ok {
		return t.validate(tx, at, nil, incoming)
	}
	return t.validate(tx, at, &old, incoming)
}

// closeAcceptor follows every merge of a row. It forgets what is no longer open.
func (t *Table[T]) closeAcceptor(tx *Tx, key []byte, joined T) error {
	if !t.Conditional() {
		return nil
	}
	a, open, err := loadAcceptor(tx.w, key)
	if !open || err != nil {
		return err
	}
	now, was := t.stateOf(joined), a.Accepted
	if was != nil && now.Confirms(was) {
		if err := tx.mergeLasting(was); err != nil {
			return err
		}
	}
	if a.Accepted != nil && now.Over(a.Accepted) {
		a.Accepted = nil
	}
	switch {
	case a.Accepted == nil && now.Decided.Compare(a.Promised) >= 0:
		tx.w.Delete(acceptorKey(key))
		return nil
	case a.Accepted == was:
		return nil
	}
	return a.put(tx.w, key)
}

// Phase is a step of a conditional write.
type Phase uint8

// The phases.
const (
	// Prepare asks for the promise to accept nothing under a lower ballot.
	Prepare Phase = 1
	// Accept asks to accept a proposal that follows the state which the coordinator found.
	Accept Phase = 2
	// FastAccept is Accept without a Prepare before. The replica accepts only what follows its own state, and
	// only if it has promised nothing to others. So those who prepared get their turn.
	FastAccept Phase = 3
	// Learn tells what was decided. Nothing lower than its ballot can be decided any more.
	Learn Phase = 4
)

// Ask is a message of a conditional write to a replica.
type Ask struct {
	Phase  Phase    `cbor:"1,keyasint"`
	Row    RowQuery `cbor:"2,keyasint"`
	Ballot Ballot   `cbor:"3,keyasint"`
	// Proposal is set for all phases but Prepare. Learn has rows only for replicas that lack them.
	Proposal *Proposal `cbor:"4,keyasint,omitempty"`
	// Finish says that the proposal was accepted before, and may have been decided. So it is not refused.
	Finish bool      `cbor:"5,keyasint,omitempty"`
	Began  hlc.Stamp `cbor:"6,keyasint,omitempty"` // as in Batch
	// Over is the newest stamp that the ballot had to exceed.
	Over hlc.Stamp      `cbor:"7,keyasint,omitempty"`
	Plan migration.Plan `cbor:"8,keyasint,omitzero"`
}

// Promise is a replica's answer.
type Promise struct {
	// OK says that the replica did what it was asked. InSync says that it may vote.
	OK     bool `cbor:"1,keyasint,omitempty"`
	InSync bool `cbor:"2,keyasint,omitempty"`
	// Promised is what a ballot must reach or exceed. Accepted is what is open after the request.
	Promised Ballot    `cbor:"3,keyasint,omitzero"`
	Accepted *Proposal `cbor:"4,keyasint,omitempty"`
}

// Decide answers a message of a conditional write. stampMax is as in Batch. read reads the row in the same
// transaction, after the phase.
//
// Errors: *Refusal; migration.ErrOldLayout; ErrFull; hlc.ErrAhead; those of the store.
func (s *Store) Decide(ctx context.Context, q *Ask, stampMax hlc.Stamp, read func(*Reader) error) (p Promise,
	err error) {
	schema, err := s.registry.Schema(q.Row.Table)
	if err != nil {
		return p, err
	}
	if !schema.Conditional() || q.Phase != Prepare && q.Proposal == nil {
		return p, fmt.Errorf("conditional write of table %d: %w", q.Row.Table, ErrMalformedRow)
	}
	if err := s.CheckBallot(q.Ballot, q.Proposal); err != nil {
		return p, err
	}
	var after []func()
	err = s.kv.Update(ctx, func(w kv.Writer) (err error) {
		after = after[:0]
		p = Promise{}
		if p.InSync, err = migration.AdmitWrite(s.env, w, q.Plan); err != nil {
			return err
		}
		tx := s.txOn(w, q.Row.PK, &after)
		tx.origin, tx.stampMax, tx.began = Coordinator, stampMax, q.Began
		d := &decision{Ask: q, Schema: schema, tx: tx, key: tx.KeyOf(q.Row.Table, q.Row.Sort)}
		if err = d.run(&p); err != nil {
			return err
		}
		return read(&tx.Reader)
	})
	return p, finish(after, err)
}

// decision is one message of a conditional write in its transaction.
type decision struct {
	*Ask
	Schema
	tx   *Tx
	key  []byte
	mine Acceptor
	row  Row   // here; its Value is nil if there is none
	now  State // of that
}

func (d *decision) run(p *Promise) (err error) {
	if d.mine, _, err = loadAcceptor(d.tx.w, d.key); err != nil {
		return err
	}
	if err := d.read(); err != nil {
		return err
	}
	if d.Phase == Learn {
		p.Promised = d.mine.Promised.Higher(d.now.Decided)
		p.OK, err = d.learn()
		return err
	}
	gc, err := d.tx.GCState()
	if err != nil {
		return err
	}
	closed := Ballot{Stamp: gc.Closed, ID: lastID}
	if gc.Closed == 0 {
		closed = Ballot{}
	}
	p.Promised = closed.Higher(d.mine.Promised).Higher(d.now.Decided)
	if p.OK = d.may(p); !p.OK {
		p.Accepted = d.mine.Accepted
		return nil
	}
	if d.Phase != Prepare {
		err = d.accept()
	}
	d.mine.Promised, d.mine.Query = d.Ballot, d.Row.Query
	p.Accepted = d.mine.Accepted
	if err == nil {
		err = d.mine.put(d.tx.w, d.key)
	}
	return err
}

// read reads the row that is here.
func (d *decision) read() (err error) {
	d.row = Row{Table: d.Row.Table, Sort: d.Row.Sort}
	if stored := d.tx.w.Get(d.key); stored != nil {
		if d.row.Value, err = d.Unseal(stored); err != nil {
			return AtKey(d.key, err)
		}
		d.row.Value = bytes.Clone(d.row.Value)
	}
	d.now, err = d.State(d.row.Value)
	return err
}

// may reports whether the ballot is high enough, and a fast proposal follows the state that is here.
func (d *decision) may(p *Promise) bool {
	switch order := p.Promised.Compare(d.Ballot); d.Phase {
	case Prepare:
		return order < 0
	case FastAccept:
		return order < 0 && p.InSync && d.mine.Promised == (Ballot{}) &&
			d.now.Admits(d.Proposal.Head)
	default:
		return order <= 0
	}
}

// accept accepts the proposal. If its base was replaced here already, that is as good as accepted.
func (d *decision) accept() error {
	p := *d.Proposal
	p.Ballot, p.Fast = d.Ballot, d.Phase == FastAccept
	if d.now.passed(&p) {
		return nil
	}
	if p.Rows == nil && d.mine.Accepted != nil && d.mine.Accepted.Head == p.Head {
		p.Rows = d.mine.Accepted.Rows
	}
	if p.Rows == nil {
		return fmt.Errorf("proposal without rows: %w", ErrMalformedRow)
	}
	if !d.Finish {
		if err := d.tx.checkBegan(); err != nil {
			return err
		}
	}
	for _, row := range p.Rows {
		s, err := d.tx.registry.Schema(row.Table)
		if err == nil && !d.Finish {
			err = s.check(d.tx, Address{d.Row.PK, row.Sort}, row.Value)
		}
		if err != nil {
			return err
		}
	}
	d.mine.Accepted = &p
	return nil
}

// learn merges what was decided, and reports whether that is the state here. The rows may be missing from the
// message if this replica has accepted them, or has the state already.
func (d *decision) learn() (ok bool, err error) {
	rows, head := d.Proposal.Rows, d.Proposal.Head
	if rows == nil && d.mine.Accepted != nil && d.mine.Accepted.Head == head {
		rows = d.mine.Accepted.Rows
	}
	if rows == nil {
		if d.now.Head.Compare(head) < 0 {
			return false, nil
		}
		rows = []Row{d.row}
	}
	rows = append([]Row(nil), rows...)
	last := &rows[len(rows)-1]
	if last.Value, err = d.Decide(last.Value, d.Ballot); err != nil {
		return false, err
	}
	if _, err := d.tx.Offer(Learned, rows); err != nil {
		return false, err
	}
	if err := d.read(); err != nil {
		return false, err
	}
	return d.now.Head == head || d.now.Confirms(d.Proposal), nil
}
