package block

import (
	"granary/core/layout"
	"granary/core/store/table/replica"
)

// BlockRef is a live reference together with the hash of its block.
type BlockRef struct {
	Hash Hash
	Ref
}

// ListReferences returns up to max of this node's live references in storage order, starting at cursor from, or
// at the beginning if from is nil. next is the cursor of the following page, or nil at the end. A page may be
// empty even though more follow.
func (s *Store) ListReferences(from []byte, max int) (page []BlockRef, next []byte, err error) {
	next, err = s.rows.refs.Walk(s.tables.Store, from, max, func(at replica.Address, row refRow) {
		if !row.isLive() || len(at.Sort) != len(Owner{}) {
			return
		}
		page = append(page, BlockRef{Hash: Hash(at.PK), Ref: row.toRef(at.Sort)})
	})
	return page, next, err
}

// ReplicaIndex returns this node's index among the replicas of a block, and the number of replicas. ok is
// false if this node is not a replica or the partition is migrating.
func (s *Store) ReplicaIndex(h Hash) (index, replicas int, ok bool) {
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
