package replica

import (
	"bytes"
	"cmp"
)

// Position identifies a conditional write, and has the order of its Head. The zero Position is the oldest.
type Position struct {
	Root Ballot `cbor:"1,keyasint"`
	Own  Ballot `cbor:"2,keyasint"`
}

// Position returns the position of a state that was written under a condition.
func (h Head) Position() Position { return Position{h.Root, h.own()} }

// Later returns the later one of two positions.
func (p Position) Later(o Position) Position {
	if cmp.Or(p.Root.Compare(o.Root), p.Own.Compare(o.Own)) < 0 {
		return o
	}
	return p
}

// Confirms reports whether the row records that a lasting proposal was decided.
func (s State) Confirms(p *Proposal) bool { return p.Lasting && s.Lasted == p.Head.Position() }

// Overtook reports whether a plain write has replaced the base of a lasting proposal. That does not end the
// proposal: it may have been decided, and then its other rows must be stored.
func (s State) Overtook(p *Proposal) bool { return p.Lasting && p.Head.Root.Compare(s.Head.root()) < 0 }

// passed reports whether the state has moved beyond a proposal, so that accepting it would change nothing.
func (s State) passed(p *Proposal) bool {
	return s.Confirms(p) || p.Head.Replaced().Compare(s.Head) < 0 && !s.Overtook(p)
}

// mergeLasting merges the other rows of a decided lasting proposal, unless they are here already. The voted
// row may arrive without them, by read repair or anti-entropy.
func (tx *Tx) mergeLasting(p *Proposal) error {
	var missing []Row
	for _, row := range p.Rows[:len(p.Rows)-1] {
		s, err := tx.registry.Schema(row.Table)
		if err != nil {
			return err
		}
		if !tx.stores(s, row.Sort, row.Value) {
			missing = append(missing, row)
		}
	}
	learned := *tx
	learned.began = 0
	_, err := learned.Offer(Learned, missing)
	return err
}

// stores reports whether exactly this row is stored here.
func (tx *Tx) stores(s Schema, sort, value []byte) bool {
	id, _, _ := s.Describe()
	stored := tx.stored(id, sort)
	if stored == nil {
		return false
	}
	row, err := s.Unseal(stored)
	return err == nil && bytes.Equal(row, value)
}
