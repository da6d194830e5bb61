package block

import (
	"granary/core/layout"
	"granary/core/store/table/replica"
)

// Reference is a live reference to a block.
type Reference struct {
	Hash Hash
	Ref
}

// References returns up to max live references on this node, in the order of the store, from a position on;
// nil is the start. next is the position after them, nil at the end. A page may be empty before the end.
func (s *Store) References(from []byte, max int) (page []Reference, next []byte, err error) {
	next, err = s.rows.refs.Walk(s.tables.Store, from, max, func(at replica.Address, row refRow) {
		if !row.live() || len(at.Sort) != len(Owner{}) {
			return
		}
		page = append(page, Reference{Hash: Hash(at.PK), Ref: row.ref(at.Sort)})
	})
	return page, next, err
}

// Duty is this node's index among the replicas of a block, and their number. ok is false if the node is no
// replica, or if the partition is migrating.
func (s *Store) Duty(h Hash) (place, of int, ok bool) {
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	if err != nil || len(view.Live) != 1 {
		return 0, 0, false
	}
	nodes := view.ReadSet().Nodes
	for i, n := range nodes {
		if n == s.env.Self() {
			return i, len(nodes), true
		}
	}
	return 0, 0, false
}
