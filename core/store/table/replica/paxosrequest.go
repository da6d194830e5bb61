package replica

import (
	"bytes"
	"context"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
)

// This file is a replica's side of a conditional write, which Paxos decides. A ballot numbers one attempt of a
// coordinator, and a head identifies one state of a row. The acceptor is the record of the highest ballot that
// this replica has promised and of the proposal that it has accepted. It exists only while a write is pending.
// If the coordinator fails, another node finishes the write, which is called recovery.
//
// Garbage collection closes a timestamp before it purges the deleted rows up to it, and no older write may
// arrive after that. A replica is in sync once it has copied the rows that the layout assigns to it.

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
	// Proposal is optional in Prepare, where it has only rows to validate. In Learn
	// it may omit the rows for replicas that have them.
	Proposal *Proposal `cbor:"4,keyasint,omitempty"`
	// Recovery is set when a previously accepted proposal is proposed again. The proposal may already be
	// decided, so the replica skips validation.
	Recovery bool      `cbor:"5,keyasint,omitempty"`
	Began    hlc.Stamp `cbor:"6,keyasint,omitempty"` // see Batch.Began
	// StampFloor is the highest timestamp that the coordinator's ballot had to exceed.
	StampFloor hlc.Stamp      `cbor:"7,keyasint,omitempty"`
	Plan       migration.Plan `cbor:"8,keyasint,omitzero"`
	// Dependents must be present on the replica.
	Dependents *RequiredDependents `cbor:"9,keyasint,omitempty"`
	// UseReserve is the argument of Tx.UseReserve.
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
	lacksProposal := q.Phase != Prepare && q.Proposal == nil
	if !schema.SupportsConditional() || lacksProposal {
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
		tx.origin = Coordinator
		tx.stampMax = stampMax
		tx.began = q.Began
		tx.unsynced = !p.InSync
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

// run performs the request's phase and fills in the reply p, whose InSync field the caller has set. A ballot
// that is too low is no error, and leaves p.OK false. The caller commits before it replies, so no crash can
// make this replica forget a promise or a proposal that a coordinator has counted.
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

	// A rejection stores nothing. It tells the coordinator which ballot to exceed, and which proposal is
	// pending.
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
	ps.acceptor.Promised = ps.Ballot
	ps.acceptor.Query = ps.Row.Query // a recovery needs it to read the row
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
	promised := ps.acceptor.Promised
	was := before.Accepted
	is := ps.acceptor.Accepted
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

	// The merge also drops the proposal from the acceptor. It joins the rows with the local ones, so the result
	// may be newer than the decision, and is read back. purged is nonzero if it skipped an already purged
	// deletion.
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

	// An in-sync replica confirms only the decided state itself, or a row that records the proposal as lasting,
	// which means that it stays valid as a version after a plain write has replaced it.
	return ps.state.Head == head || ps.state.ConfirmsLasting(ps.Proposal), nil
}
