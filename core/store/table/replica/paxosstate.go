package replica

import (
	"slices"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
)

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
	if s.ConfirmsLasting(p) {
		return true
	}
	return s.follows(p.Head.Replaced()) && !s.PlainWriteOvertook(p)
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
	s := PaxosState{Absent: t.splitsByAge || (t.def.Tombstone != nil && t.def.Tombstone(v)), Decided: t.def.Decided(v)}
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
