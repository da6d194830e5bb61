package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/rt"
	"granary/core/store/table/rowkey"
)

// Acceptor is a replica's Paxos acceptor state for the successor of a row's current state. It is stored only
// while a conditional write of the row is pending.
// Source: ../internal/conditional/DESIGN.md; CASPaxos (Rystsov, 2018).
type Acceptor struct {
	// Promised is the highest promised ballot. Proposals with a lower ballot are rejected.
	Promised Ballot    `cbor:"1,keyasint"`
	Accepted *Proposal `cbor:"2,keyasint,omitempty"`
	// Query is the read that returns the row. Another node needs it to recover the write if its coordinator
	// fails.
	Query Query `cbor:"3,keyasint"`
}

// Query names a registered fetch function and its arguments. It reads a row together with its dependent rows.
type Query struct {
	Name string `cbor:"1,keyasint"`
	Args []byte `cbor:"2,keyasint"`
}

// Proposal is the Paxos value of a conditional write: a candidate successor of the state Head.Replaced.
type Proposal struct {
	Ballot Ballot `cbor:"1,keyasint"` // ballot under which the proposal was accepted
	Head   Head   `cbor:"2,keyasint"`
	Rows   []Row  `cbor:"3,keyasint,omitempty"` // the row batch, the voted row last
	// Fast is set if the proposal was accepted without a Prepare phase. Such a proposal is decided only if
	// every replica accepts it.
	// Source: Fast Paxos (Lamport, 2006), with all replicas as the fast quorum.
	Fast bool `cbor:"4,keyasint,omitempty"`
	// Lasting is set if the rows that precede the voted row in Rows remain valid after a plain write has
	// replaced the voted row. It is set only below feature level 3; see lasting.go.
	Lasting bool `cbor:"5,keyasint,omitempty"`
}

// Size returns the approximate size of the proposed rows in bytes.
func (p *Proposal) Size() (n int64) {
	for _, row := range p.Rows {
		n += int64(len(row.Value) + len(row.Sort) + 16)
	}
	return n
}

var kindAcceptor = codec.Register(0x24, 1, "row acceptor")

// keyAcceptor is the key prefix of Acceptor records. It is followed by the row's local key.
var keyAcceptor = []byte(keyspace.RowAcceptor)

func acceptorKey(row []byte) []byte { return append(bytes.Clone(keyAcceptor), row...) }

func loadAcceptor(r kv.Reader, row []byte) (a Acceptor, pending bool, err error) {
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

// Acceptor returns the local Paxos acceptor of a row. pending is false if the row has no conditional write in
// progress.
func (r *Reader) Acceptor(id TableID, sort []byte) (a Acceptor, pending bool, err error) {
	return loadAcceptor(r.kv, r.KeyOf(id, sort))
}

// RowQuery identifies a row that supports conditional writes, and the query that reads it.
type RowQuery struct {
	Table TableID `cbor:"1,keyasint"`
	PK    []byte  `cbor:"2,keyasint,omitempty"`
	Sort  []byte  `cbor:"3,keyasint"`
	Query Query   `cbor:"4,keyasint"`
}

// EachPending calls f for each row in a key range that has a pending conditional write, until f returns
// false. It skips the acceptors that it cannot read, and returns the error of one of them at the end.
func (r *Registry) EachPending(at kv.Reader, in rowkey.Range, f func(RowQuery, Acceptor) bool) (failed error) {
	at.Ascend(acceptorKey(in.Lo), acceptorKey(in.Hi), func(k, stored []byte) bool {
		key := bytes.Clone(k[len(keyAcceptor):])
		a, err := codec.Load[Acceptor](bytes.Clone(stored), kindAcceptor)
		if err != nil {
			failed = fmt.Errorf("acceptor of row %.160x: %w", key, err)
			return true
		}
		s, address, err := r.ParseKey(key)
		if err != nil {
			failed = err
			return true
		}
		id, _, _ := s.Describe()
		return f(RowQuery{Table: id, PK: address.PK, Sort: address.Sort, Query: a.Query}, a)
	})
	return failed
}

// RowsWithProposals returns up to limit rows whose accepted proposals would change the sort keys [start, end) of a
// table, in the partition key pk. A nil end means no upper bound. The result includes rows of other tables, if their
// lasting proposals have additional rows in the range.
func (r *Registry) RowsWithProposals(at kv.Reader, table TableID, pk, start, end []byte, limit int) ([]RowQuery,
	error) {
	rows, err := r.findProposals(at, table, pk, start, end, limit, func(*Proposal) bool { return true })
	if err != nil {
		return nil, err
	}
	others, err := r.rowsWithLastingProposals(at, table, pk, start, end, limit-len(rows))
	return append(rows, others...), err
}

// RowsWithPromises returns up to limit rows among the sort keys [start, end) of a table that have an acceptor, with or
// without a proposal.
func (r *Registry) RowsWithPromises(at kv.Reader, table TableID, pk, start, end []byte, limit int) (rows []RowQuery,
	err error) {
	lo, hi := NewReader(at, pk).KeyBounds(table, start, end)
	err = r.EachPending(at, rowkey.Range{Lo: lo, Hi: hi}, func(row RowQuery, _ Acceptor) bool {
		rows = append(rows, row)
		return len(rows) < limit
	})
	return rows, err
}

// findProposals returns up to limit rows among the sort keys [start, end) of a table whose accepted proposals match.
func (r *Registry) findProposals(at kv.Reader, table TableID, pk, start, end []byte, limit int,
	match func(*Proposal) bool) (rows []RowQuery, err error) {
	lo, hi := NewReader(at, pk).KeyBounds(table, start, end)
	err = r.EachPending(at, rowkey.Range{Lo: lo, Hi: hi}, func(row RowQuery, a Acceptor) bool {
		if len(rows) < limit && a.Accepted != nil && match(a.Accepted) {
			rows = append(rows, row)
		}
		return len(rows) < limit
	})
	return rows, err
}

// DeleteAllAcceptors deletes the Paxos acceptors of a store that was restored from a copy. Their proposals may have
// been decided, deleted and purged since, and a recovery would then decide them again. The store must get a new
// identity in the same transaction, so that it does not vote before it has synced.
func DeleteAllAcceptors(w kv.Writer) { deleteAcceptors(w, 0, 0xffff) }

// deleteAcceptors deletes the Paxos acceptors of hash prefixes whose rows have moved to other nodes.
func deleteAcceptors(w kv.Writer, first, last layout.Prefix) {
	in := rowkey.RangeOfPrefixes(first, last)
	kv.DeleteRange(w, acceptorKey(in.Lo), acceptorKey(in.Hi))
}

// dropPurgedProposals discards the proposals under a hash prefix whose ballots are at or below the purge mark of the
// replica that this store has copied. They date from an earlier assignment of the prefix, and their rows may have been
// deleted and purged since. A recovery ignores them only until this store is in sync.
func (s *Store) dropPurgedProposals(w kv.Writer, p layout.Prefix, purged hlc.Stamp) error {
	var rows [][]byte
	var acceptors []Acceptor
	err := s.registry.EachPending(w, rowkey.RangeOfPrefixes(p, p), func(row RowQuery, a Acceptor) bool {
		if a.Accepted != nil && a.Accepted.Ballot.Stamp <= purged {
			a.Accepted = nil
			rows, acceptors = append(rows, NewReader(w, row.PK).KeyOf(row.Table, row.Sort)), append(acceptors, a)
		}
		return true
	})
	for i := 0; i < len(rows) && err == nil; i++ {
		err = acceptors[i].put(w, rows[i])
	}
	return err
}

// checkAcceptorRecord validates a stored Acceptor record. known is false if key belongs to another kind of record.
func checkAcceptorRecord(key, value []byte) (known bool, err error) {
	row, ok := bytes.CutPrefix(key, keyAcceptor)
	if !ok {
		return false, nil
	}
	a, err := codec.Load[Acceptor](value, kindAcceptor)
	switch {
	case err != nil:
	case len(row) < rowkey.GroupLen || row[0] != rowkey.First:
		err = errors.New("acceptor record with an invalid row key")
	case a.Accepted != nil && a.Promised.Compare(a.Accepted.Ballot) < 0:
		err = errors.New("accepted ballot is higher than the promised ballot")
	}
	return true, err
}

// PaxosState is the part of a row that the conditional write protocol uses. A missing row has only Absent set.
type PaxosState struct {
	Head    Head
	Absent  bool   // some or all values may have been purged, so the successor may start from the purge mark
	Decided Ballot // highest resolved ballot; see VoteHooks.Decided
	// Versioned is set if the state remains as a version after it has been replaced; see VoteHooks.Versioned.
	Versioned bool
	// Lasted identifies the newest decided lasting proposal; see VoteHooks.Lasted.
	Lasted ChainPosition
	// Amends is the head of the value that Head amends, or zero; see VoteHooks.Amends.
	Amends Head
}

// follows reports whether the state is known to be later than the one with head h.
func (s PaxosState) follows(h Head) bool {
	if h.Compare(s.Head) >= 0 {
		return false
	}

	// A head between a value and its amendment may belong to a newer value, which has yet to arrive here.
	return s.Amends == (Head{}) || h.Compare(s.Amends) < 0 || slices.Contains(s.Head.ancestorIDs(), [8]byte(h.ID[:8]))
}

// hasReached reports whether the state is the one with head h, or is known to be later.
func (s PaxosState) hasReached(h Head) bool { return h.Compare(s.Head) == 0 || s.follows(h) }

// NextHead returns the head of a conditional write that replaces the state, like [Head.Next].
//
// purged is the purge mark. Rows deleted at or before the mark must lose against the new state, even on
// replicas that have purged the tombstone, so a write that follows such a deletion starts a new chain at the
// purge mark. The new head still lists the conditional writes after the mark, because their coordinators may
// be waiting for the outcome.
func (s PaxosState) NextHead(purged, stamp hlc.Stamp, id [16]byte) Head {
	mark := Head{Stamp: purged, ID: maxID}
	if !s.Absent || s.Head.Compare(mark) >= 0 {
		return s.Head.Next(stamp, id)
	}
	if s.Head.Stamp <= purged {
		return mark.Next(stamp, id)
	}
	next := mark.Next(max(stamp, s.Head.Stamp+1), id)
	copy(next.Ancestors[:], s.Head.ancestorIDs())
	return next
}

// IsDirectSuccessor reports whether the proposed head next belongs to a conditional write that was based on
// exactly this state of the row.
func (s PaxosState) IsDirectSuccessor(next Head) bool {
	base := next.Replaced()
	if base.Compare(s.Head) == 0 {
		return true
	}

	// A new chain follows any deletion up to its purge mark, but a later one only if it lists that deletion. Otherwise
	// it would erase the evidence of the writes since the mark.
	follows := s.Head.Stamp <= base.Stamp || next.Ancestors[0] == [8]byte(s.Head.ID[:8])
	return base.ID == maxID && s.Absent && s.Head.Compare(base) < 0 && follows
}

// supersedes reports whether the state has moved past a proposal, so that accepting the proposal would have
// no effect.
func (s PaxosState) supersedes(p *Proposal) bool {
	return s.ConfirmsLasting(p) || s.follows(p.Head.Replaced()) && !s.PlainWriteOvertook(p)
}

// HasResolved reports whether a proposal is no longer pending: it was decided and is stored in the row, has
// since been replaced, or can never be decided.
func (s PaxosState) HasResolved(p *Proposal) bool {
	return s.supersedes(p) || p.Ballot.Compare(s.Decided) <= 0
}

// SupportsConditional reports whether the table supports conditional writes.
func (t *typedTable[T]) SupportsConditional() bool { return t.def.Decide != nil }

// State returns the version and the Paxos state of an encoded row. A nil row means that the row is missing.
func (t *typedTable[T]) State(row []byte) (PaxosState, error) {
	if row == nil {
		return PaxosState{Absent: true}, nil
	}
	v, err := t.Decode(row)
	if err != nil {
		return PaxosState{}, err
	}
	return t.stateOf(v), nil
}

func (t *typedTable[T]) stateOf(v T) PaxosState {
	// A row that keeps concurrent values can have lost some of them to a purge, even if it is live.
	s := PaxosState{Absent: t.splitsByAge || t.def.Tombstone != nil && t.def.Tombstone(v), Decided: t.def.Decided(v)}
	if t.Voted() {
		s.Head = t.def.Head(v)
	} else {
		s.Head = t.def.Last(v)
	}

	if t.def.Amends != nil {
		s.Amends = t.def.Amends(v)
	}
	s.Versioned = t.def.Versioned != nil && t.def.Versioned(v)
	if t.def.Lasted != nil {
		s.Lasted = t.def.Lasted(v)
	}
	return s
}

// RaiseDecidedBallot returns the encoded row with its highest resolved Paxos ballot raised to at least b. A
// nil row means that the row is missing.
func (t *typedTable[T]) RaiseDecidedBallot(row []byte, b Ballot) ([]byte, error) {
	var v T
	if row != nil {
		var err error
		if v, err = t.Decode(row); err != nil {
			return nil, err
		}
	}
	return codec.Marshal(t.def.Decide(v, b.Max(t.def.Decided(v))))
}

// AbsentRow implements Schema. It returns the encoded row in which a ballot is stored if the row is missing; nil stands
// for the zero row.
//
// A replica rejects purged values only while it has no row, and otherwise relies on the join. In a table that keeps
// concurrent values, the new row must therefore supersede all values up to the purge mark.
func (t *typedTable[T]) AbsentRow(purged hlc.Stamp) ([]byte, error) {
	if !t.splitsByAge || purged == 0 {
		return nil, nil
	}
	var zero T
	row, _ := t.def.Above(zero, purged)
	return codec.Marshal(row)
}

// checkProposed implements Schema. It applies the free space and validation checks of a coordinator's write
// to a proposed row, without storing the row.
func (t *typedTable[T]) checkProposed(tx *Tx, at Address, in []byte) error {
	incoming, err := t.Decode(in)
	if err != nil {
		return err
	}
	if err := t.checkSpaceForRow(tx, at, incoming, in); err != nil {
		return err
	}
	old, ok, err := t.Get(&tx.Reader, at.Sort)
	if err != nil {
		return err
	}
	if !ok {
		return t.validateWrite(tx, at, nil, incoming)
	}
	return t.validateWrite(tx, at, &old, incoming)
}

// completeFromProposal stores the dependents that a row lacks if this replica has accepted the row as a proposal, and
// reports whether it has all of them now. A recovery spreads only the dependents that its query has read. The row
// resolves the proposal, which may hold one of the few copies of the others.
func (t *typedTable[T]) completeFromProposal(tx *Tx, at Address, v T) (whole bool, err error) {
	if !t.SupportsConditional() {
		return false, nil
	}
	a, _, err := tx.Acceptor(t.def.ID, at.Sort)
	if err != nil || a.Accepted == nil || a.Accepted.Head != t.stateOf(v).Head {
		return false, err
	}

	dependents := slices.DeleteFunc(a.Accepted.Rows, func(row Row) bool {
		s, err := tx.registry.Schema(row.Table)
		return err == nil && !s.Derived()
	})
	learned := *tx
	learned.SkipSpaceChecks() // the dependents only move from the acceptor to their table
	if _, err := learned.MergeFrom(Learned, dependents); err != nil {
		return false, err
	}
	return t.hasDependents(tx, at, v)
}

// pruneAcceptor runs after every merge of a row. It drops the accepted proposal once that is resolved, and
// deletes the acceptor once the promised ballot is resolved too.
func (t *typedTable[T]) pruneAcceptor(tx *Tx, key []byte, joined T) error {
	if !t.SupportsConditional() {
		return nil
	}
	a, open, err := loadAcceptor(tx.w, key)
	if !open || err != nil {
		return err
	}

	state, accepted := t.stateOf(joined), a.Accepted
	if err := tx.mergeLastingRows(state, accepted); err != nil {
		return err
	}
	if a.Accepted != nil && state.HasResolved(a.Accepted) {
		a.Accepted = nil
	}

	switch {
	case a.Accepted == nil && state.Decided.Compare(a.Promised) >= 0:
		// The row's own ballot now rejects everything that the promise did.
		tx.w.Delete(acceptorKey(key))
		return nil
	case a.Accepted == accepted:
		return nil
	}
	return a.put(tx.w, key)
}

// Phase is a Paxos phase of a conditional write.
type Phase uint8

// The Paxos phases.
const (
	// Prepare asks a replica to promise that it will reject proposals with a lower ballot.
	Prepare Phase = 1
	// Accept asks a replica to accept a successor of the state that the coordinator read during Prepare.
	Accept Phase = 2
	// FastAccept is an Accept without a preceding Prepare. A replica accepts only a direct successor of its
	// local state, and only if it has no outstanding promise, so that fast proposals cannot starve prepared
	// ones.
	FastAccept Phase = 3
	// Learn announces the decided state. Afterwards no proposal with a lower ballot can be decided.
	Learn Phase = 4
)

// Known implements codec.Enum.
func (p Phase) Known() bool { return p <= Learn }

// PaxosRequest is the message that the coordinator of a conditional write sends to a replica in each phase.
type PaxosRequest struct {
	Phase  Phase    `cbor:"1,keyasint"`
	Row    RowQuery `cbor:"2,keyasint"`
	Ballot Ballot   `cbor:"3,keyasint"`
	// Proposal is optional in Prepare, where it has only rows to validate, which versions 0.1 to 0.3 ignore. In Learn
	// it may omit the rows for replicas that have them.
	Proposal *Proposal `cbor:"4,keyasint,omitempty"`
	// Recovery is set when a previously accepted proposal is proposed again. The proposal may already be
	// decided, so the replica skips validation.
	Recovery bool      `cbor:"5,keyasint,omitempty"`
	Began    hlc.Stamp `cbor:"6,keyasint,omitempty"` // see Batch.Began
	// StampFloor is the highest timestamp that the coordinator's ballot had to exceed.
	StampFloor hlc.Stamp      `cbor:"7,keyasint,omitempty"`
	Plan       migration.Plan `cbor:"8,keyasint,omitzero"`
	// Dependents must be present on the replica. It is set only from feature level 4.
	Dependents *RequiredDependents `cbor:"9,keyasint,omitempty"`
	// UseReserve is the argument of Tx.UseReserve. It is set only from feature level 4.
	UseReserve bool `cbor:"10,keyasint,omitempty"`
}

// PaxosReply is a replica's reply to a PaxosRequest.
type PaxosReply struct {
	// OK is set if the replica performed the requested phase. InSync is set if the replica's vote counts.
	OK     bool `cbor:"1,keyasint,omitempty"`
	InSync bool `cbor:"2,keyasint,omitempty"`
	// Promised is the ballot that a request must reach or exceed. Accepted is the proposal that is pending
	// after the request, or nil.
	Promised Ballot    `cbor:"3,keyasint,omitzero"`
	Accepted *Proposal `cbor:"4,keyasint,omitempty"`
}

// HandlePaxosRequest runs one Paxos phase of a conditional write on this replica, and then calls read in the same
// transaction. For stampMax, see Batch.StampMax.
//
// Errors: *Refusal; *MissingDependentsError; migration.ErrOldLayout; ErrFull; hlc.ErrAhead; kv store errors.
func (s *Store) HandlePaxosRequest(ctx context.Context, q *PaxosRequest, stampMax hlc.Stamp,
	read func(*Reader) error) (p PaxosReply, err error) {
	schema, err := s.registry.Schema(q.Row.Table)
	if err != nil {
		return p, err
	}
	if !schema.SupportsConditional() || q.Phase != Prepare && q.Proposal == nil {
		return p, fmt.Errorf("conditional write of table %d: %w", q.Row.Table, ErrMalformedRow)
	}
	if err := s.CheckBallot(q.Ballot, q.Proposal); err != nil {
		return p, err
	}

	// The fence is checked in the transaction that records the vote. A new replica has this one resolve its pending
	// writes once the fence is raised, so a proposal that was accepted between an earlier check and this commit could
	// be decided without the new replica ever learning of it.
	var after []func()
	err = s.kv.Update(ctx, func(w kv.Writer) (err error) {
		after = after[:0]
		p = PaxosReply{}
		if p.InSync, err = migration.AdmitWrite(s.env, w, q.Plan); err != nil {
			return err
		}
		tx := s.newTx(w, q.Row.PK, &after)
		tx.origin, tx.stampMax, tx.began, tx.unsynced = Coordinator, stampMax, q.Began, !p.InSync
		tx.UseReserve(q.UseReserve)
		d := &paxosStep{PaxosRequest: q, Schema: schema, env: s.env, tx: tx, key: tx.KeyOf(q.Row.Table, q.Row.Sort)}
		if !p.InSync {
			d.unsyncedFloor = s.unsyncedFloor(w)
		}
		if err = d.run(&p); err != nil {
			return err
		}
		if err := tx.checkRequiredDependents(q.Dependents); err != nil {
			return err
		}

		// The row is read in the transaction of the promise. If it were read earlier, a competing write could be
		// decided and merged in between, which deletes its acceptor. The reply would then show that write neither
		// as a proposal nor in the row.
		return read(&tx.Reader)
	})
	return p, runAfterCommit(after, err)
}

// paxosStep processes one PaxosRequest inside a transaction.
type paxosStep struct {
	*PaxosRequest
	Schema
	env      rt.Env
	tx       *Tx
	key      []byte
	acceptor Acceptor
	row      Row        // local row; Value is nil if the row is missing
	state    PaxosState // state of the local row
	// unsyncedFloor is the highest timestamp that other replicas may have closed, or 0 if this one is in sync.
	unsyncedFloor hlc.Stamp
}

func (ps *paxosStep) run(p *PaxosReply) (err error) {
	if ps.acceptor, _, err = loadAcceptor(ps.tx.w, ps.key); err != nil {
		return err
	}
	if err := ps.loadRow(); err != nil {
		return err
	}

	// The effective promise outlives the acceptor: it is kept by the row once the acceptor is deleted, and by
	// the closed timestamp once the row is purged.
	gc, err := ps.tx.GCState()
	if err != nil {
		return err
	}
	closed := Ballot{Stamp: gc.Closed, ID: maxID}
	if gc.Closed == 0 {
		closed = Ballot{}
	}
	p.Promised = closed.Max(ps.acceptor.Promised).Max(ps.state.Decided)

	// A decision is a fact, so it is merged whatever this replica has promised since. But if its ballot is closed, its
	// rows may have been deleted and purged by now, unless they are still pending here.
	if ps.Phase == Learn {
		if ps.Ballot.Compare(closed) > 0 || ps.hasAcceptedProposal() {
			p.OK, err = ps.applyDecision()
		} else {
			p.Promised = closed // shows that the rows were not merged, not even into a newer state
		}
		return err
	}

	// A store that is not in sync has yet to copy the closed timestamp, and its copy would not remove an old proposal.
	// The floor advances with the clock, so the coordinator is told to exceed the current time.
	if ps.unsyncedFloor != 0 && ps.Ballot.Stamp <= ps.unsyncedFloor {
		p.Promised = p.Promised.Max(Ballot{Stamp: ps.tx.closed.now()})
	}

	p.OK = ps.admitsBallot(p)
	if !p.OK {
		p.Accepted = ps.acceptor.Accepted
		return nil
	}

	before := ps.acceptor
	if err := ps.validateProbe(); err != nil {
		return err
	}

	// Accepting a ballot also promises it, because this replica may have seen no Prepare.
	if ps.Phase != Prepare {
		err = ps.acceptProposal()
	}
	ps.acceptor.Promised, ps.acceptor.Query = ps.Ballot, ps.Row.Query
	p.Accepted = ps.acceptor.Accepted
	if err != nil {
		return err
	}
	if !ps.assertTransition(before) {
		return rt.ErrAssertion
	}
	return ps.acceptor.put(ps.tx.w, ps.key)
}

// assertTransition asserts the rules of Paxos for the change from before to ps.acceptor.
func (ps *paxosStep) assertTransition(before Acceptor) bool {
	promised, was, is := ps.acceptor.Promised, before.Accepted, ps.acceptor.Accepted
	keepsValue := was == nil || is == nil || was.Ballot != is.Ballot || was.Head == is.Head
	return ps.env.Always(promised.Compare(before.Promised) >= 0, "the promise for a row never decreases") &&
		ps.env.Always(is == nil || is.Ballot.Compare(promised) <= 0, "the promise for a row covers its proposal") &&
		ps.env.Always(keepsValue, "a ballot of a row carries a single proposal")
}

// validateProbe refuses a Prepare phase if the write that follows would be refused. Once any replica has accepted a
// proposal, a recovery may have to decide it without validation.
func (ps *paxosStep) validateProbe() error {
	if ps.Phase != Prepare {
		return nil
	}
	if ps.Proposal == nil {
		return ps.checkSpaceForPromise()
	}
	return ps.validateRows(ps.Proposal.Rows)
}

// validateRows checks proposed rows like those of a plain write. In a recovery, it checks only that their tables exist.
func (ps *paxosStep) validateRows(rows []Row) error {
	for _, row := range rows {
		s, err := ps.tx.registry.Schema(row.Table)
		if err == nil && !ps.Recovery {
			err = s.checkProposed(ps.tx, Address{ps.Row.PK, row.Sort}, row.Value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// loadRow reads the local row into ps.row and ps.state.
func (ps *paxosStep) loadRow() (err error) {
	ps.row = Row{Table: ps.Row.Table, Sort: ps.Row.Sort}
	if stored := ps.tx.w.Get(ps.key); stored != nil {
		if ps.row.Value, err = ps.Unseal(stored); err != nil {
			return WrapUnreadable(ps.key, err)
		}
		ps.row.Value = bytes.Clone(ps.row.Value)
	}
	ps.state, err = ps.State(ps.row.Value)
	return err
}

// admitsBallot reports whether the request's ballot is high enough for its phase. A fast proposal must also
// be a direct successor of the local state.
func (ps *paxosStep) admitsBallot(p *PaxosReply) bool {
	switch order := p.Promised.Compare(ps.Ballot); ps.Phase {
	case Prepare:
		return order < 0
	case FastAccept:
		return order < 0 && p.InSync && ps.acceptor.Promised == (Ballot{}) &&
			ps.state.IsDirectSuccessor(ps.Proposal.Head)
	default:
		return order <= 0
	}
}

// acceptProposal validates the proposal and records it in the acceptor. If the local row has already moved
// past the proposal's base, the proposal counts as accepted without being recorded.
func (ps *paxosStep) acceptProposal() error {
	p := *ps.Proposal
	p.Ballot, p.Fast = ps.Ballot, ps.Phase == FastAccept
	if ps.state.supersedes(&p) {
		ps.dropOvertakenProposal()
		return nil
	}

	// The coordinator may omit rows that this replica has already accepted.
	if p.Rows == nil && ps.acceptor.Accepted != nil && ps.acceptor.Accepted.Head == p.Head {
		p.Rows = ps.acceptor.Accepted.Rows
	}
	if p.Rows == nil {
		return fmt.Errorf("proposal without rows: %w", ErrMalformedRow)
	}

	// This is the last chance to refuse the rows, because a decided write must be merged. For the same
	// reason, a recovered proposal is not checked: it may already have been decided.
	if !ps.Recovery {
		if err := ps.tx.checkUploadAge(); err != nil {
			return err
		}
	}
	if err := ps.validateRows(p.Rows); err != nil {
		return err
	}
	ps.acceptor.Accepted = &p
	return nil
}

// hasAcceptedProposal reports whether the request's proposal is the one that is pending on this replica.
func (ps *paxosStep) hasAcceptedProposal() bool {
	return ps.acceptor.Accepted != nil && ps.acceptor.Accepted.Head == ps.Proposal.Head
}

// applyDecision merges the decided rows and reports whether the local row now reflects the decision. The
// request may omit the rows if this replica has accepted them or already stores the decided state.
func (ps *paxosStep) applyDecision() (ok bool, err error) {
	// A decision about a missing row has an empty list, which only encoding turns into nil. A request from this
	// node is not encoded.
	rows, head := ps.Proposal.Rows, ps.Proposal.Head
	if len(rows) == 0 && ps.hasAcceptedProposal() {
		rows = ps.acceptor.Accepted.Rows
	}
	if len(rows) == 0 {
		// Without the rows, a replica that is behind must not record the ballot, which would claim that its
		// row reflects the decision. One that has the decided state, or a later one, lacks only the ballot.
		if !ps.state.hasReached(head) {
			return false, nil
		}
		rows = []Row{ps.row}
	}

	// The ballot is stored in the row, so repair carries it to the replicas that miss this message.
	rows = append([]Row(nil), rows...)
	last := &rows[len(rows)-1]
	if last.Value, err = ps.RaiseDecidedBallot(last.Value, ps.Ballot); err != nil {
		return false, err
	}

	// Accepted rows only move from the acceptor to their tables. A full replica must allow that, or reads that have to
	// store the decision first would fail.
	if ps.hasAcceptedProposal() {
		ps.tx.SkipSpaceChecks()
	}
	purged, err := ps.tx.MergeFrom(Learned, rows)
	if err != nil {
		return false, err
	}
	if err := ps.loadRow(); err != nil {
		return false, err
	}

	isBehind := ps.hasAcceptedProposal() && ps.Voted() && purged == 0 && ps.state.Head.Compare(head) < 0
	if !ps.env.Always(!isBehind, "a row is at least as new as the proposal that it has learned") {
		return false, rt.ErrAssertion
	}

	// A replica that is not in sync only confirms that it has stored the decision, as for a plain write. It may hold
	// a newer row that no other replica accepts from it, and that must not block the recovery for which it waits.
	// Source: ../internal/conditional/DESIGN.md, "Replicas that are not in sync".
	if ps.tx.unsynced && ps.state.Head.Compare(head) > 0 {
		return true, nil
	}
	return ps.state.Head == head || ps.state.ConfirmsLasting(ps.Proposal), nil
}
