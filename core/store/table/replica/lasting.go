package replica

import (
	"bytes"
	"cmp"
	"slices"

	"granary/core/lib/kv"
)

// This file supports lasting proposals, which only clusters below feature level 3 made. A stored one must be honored at
// any level, because versions 0.1 and 0.2 acknowledge it before its additional rows are in any table.
// Source: ../internal/conditional/DESIGN.md, "Lasting proposals".

// ChainPosition is a compact identifier of a conditional write: the plain write that started its chain, and
// its own timestamp and ID. Positions are ordered like the writes' heads, and the zero ChainPosition is the
// oldest.
type ChainPosition struct {
	Root Ballot `cbor:"1,keyasint"`
	Own  Ballot `cbor:"2,keyasint"`
}

// Position returns the position of the conditional write h.
func (h Head) Position() ChainPosition { return ChainPosition{h.Root, h.ownBallot()} }

// Max returns the later of two positions.
func (p ChainPosition) Max(o ChainPosition) ChainPosition {
	if cmp.Or(p.Root.Compare(o.Root), p.Own.Compare(o.Own)) < 0 {
		return o
	}
	return p
}

// ConfirmsLasting reports whether the row records p as decided. Only a lasting proposal, whose additional
// rows must survive later plain writes, leaves such a record.
func (s PaxosState) ConfirmsLasting(p *Proposal) bool {
	return p.Lasting && s.Lasted == p.Head.Position()
}

// PlainWriteOvertook reports whether a plain write has replaced the base of a lasting proposal. The proposal
// stays pending in that case: it may have been decided, and then its other rows must still be stored.
func (s PaxosState) PlainWriteOvertook(p *Proposal) bool {
	return p.Lasting && p.Head.Root.Compare(s.Head.rootBallot()) < 0
}

// dropOvertakenProposal discards a lasting proposal that a plain write has overtaken, when the replica accepts another
// proposal without recording it. If the lasting one stayed, a recovery could decide it beside the other.
func (ps *paxosStep) dropOvertakenProposal() {
	if p := ps.acceptor.Accepted; p != nil && ps.state.PlainWriteOvertook(p) {
		ps.acceptor.Accepted = nil
	}
}

// rowsWithLastingProposals returns up to limit rows of other tables whose lasting proposals have additional rows among
// the sort keys [start, end) of a table. A nil end means no upper bound.
func (r *Registry) rowsWithLastingProposals(at kv.Reader, table TableID, pk, start, end []byte,
	limit int) (all []RowQuery, err error) {
	inRange := func(row Row) bool {
		return row.Table == table && bytes.Compare(row.Sort, start) >= 0 &&
			(end == nil || bytes.Compare(row.Sort, end) < 0)
	}
	reachesRange := func(p *Proposal) bool { return p != nil && p.Lasting && slices.ContainsFunc(p.Rows, inRange) }

	// Acceptors exist only while a write is pending, so there are few even in a whole partition key.
	for _, id := range r.lasting {
		if id == table {
			continue
		}
		rows, err := r.findPending(at, id, pk, nil, nil, limit-len(all), reachesRange)
		if err != nil {
			return nil, err
		}
		all = append(all, rows...)
	}
	return all, nil
}

// mergeLastingRows merges the additional rows of an accepted proposal if state shows that it was a lasting one, and was
// decided. Repair can deliver the voted row alone, and the proposal then holds this replica's only copy of the others.
func (tx *Tx) mergeLastingRows(state PaxosState, p *Proposal) error {
	if p == nil || !state.ConfirmsLasting(p) {
		return nil
	}

	var missing []Row
	for _, row := range p.Rows[:len(p.Rows)-1] {
		s, err := tx.registry.Schema(row.Table)
		if err != nil {
			return err
		}
		if !tx.hasExactRow(s, row.Sort, row.Value) {
			missing = append(missing, row)
		}
	}
	learned := *tx
	learned.began = 0
	learned.SkipSpaceChecks() // the rows only move from the acceptor to their tables
	_, err := learned.MergeFrom(Learned, missing)
	return err
}
