package replica

import (
	"bytes"
	"cmp"
	"slices"

	"granary/core/lib/kv"
	"granary/core/store/table/rowkey"
)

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

// supersedes reports whether the state has moved past a proposal, so that accepting the proposal would have
// no effect.
func (s PaxosState) supersedes(p *Proposal) bool {
	return s.ConfirmsLasting(p) || s.follows(p.Head.Replaced()) && !s.PlainWriteOvertook(p)
}

// RowsWithProposals returns up to limit rows whose accepted proposals would change the sort keys [start, end) of a
// table, in the partition key pk. A nil end means no upper bound. The result includes rows of other tables, if their
// lasting proposals have additional rows in the range.
func (r *Registry) RowsWithProposals(at kv.Reader, table TableID, pk, start, end []byte, limit int) (all []RowQuery,
	err error) {
	inRange := func(row Row) bool {
		return row.Table == table && bytes.Compare(row.Sort, start) >= 0 &&
			(end == nil || bytes.Compare(row.Sort, end) < 0)
	}
	scan := func(id TableID, start, end []byte) error {
		lo, hi := NewReader(at, pk).KeyBounds(id, start, end)
		return r.EachPending(at, rowkey.Range{Lo: lo, Hi: hi}, func(row RowQuery, a Acceptor) bool {
			p := a.Accepted
			if len(all) < limit && p != nil && (id == table || p.Lasting && slices.ContainsFunc(p.Rows, inRange)) {
				all = append(all, row)
			}
			return len(all) < limit
		})
	}

	// Acceptors exist only while a write is pending, so there are few even in a whole partition key.
	err = scan(table, start, end)
	for _, id := range r.lasting {
		if err == nil && id != table {
			err = scan(id, nil, nil)
		}
	}
	return all, err
}

// mergeLastingRows merges the unvoted rows of a decided lasting proposal that are not yet stored locally. Read
// repair and anti-entropy can deliver the voted row without them.
func (tx *Tx) mergeLastingRows(p *Proposal) error {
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
	_, err := learned.MergeFrom(Learned, missing)
	return err
}

// hasExactRow reports whether the local row at sort has exactly the given encoded value.
func (tx *Tx) hasExactRow(s Schema, sort, value []byte) bool {
	id, _, _ := s.Describe()
	stored := tx.storedRecord(id, sort)
	if stored == nil {
		return false
	}
	row, err := s.Unseal(stored)
	return err == nil && bytes.Equal(row, value)
}
