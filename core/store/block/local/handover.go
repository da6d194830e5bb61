package local

import (
	"cmp"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/store/table/replica"
)

// HandoverState is a replica's answer to a former replica that wants to remove a block.
type HandoverState uint8

const (
	// HandoverPending means that the replica needs the block, or cannot tell.
	HandoverPending HandoverState = iota
	// HandoverDone means that the replica holds what its references require.
	HandoverDone
	// HandoverUnreferenced means that the replica is in sync, and has no live reference to the block.
	HandoverUnreferenced
)

// Known implements codec.Enum.
func (s HandoverState) Known() bool { return s <= HandoverUnreferenced }

// HandsOverBlocks returns the result of Config.HandsOverBlocks.
func (s *Store) HandsOverBlocks() bool { return s.handsOverBlocks() }

// HandoverStateOf returns this node's state of a block, as a member of the replica set that the plan reads.
func (s *Store) HandoverStateOf(h Hash, plan migration.Plan) HandoverState {
	var need RepairNeed
	var isLive bool
	err := s.tables.ViewLocal(h[:], func(r *replica.Reader) error {
		var needErr, liveErr error
		need, needErr = s.Index.assessRepair(r, h)
		isLive, liveErr = s.rows.hasLiveRef(r)
		return cmp.Or(migration.AdmitRead(s.env, r.Records(), plan), needErr, liveErr)
	})

	switch {
	case err != nil || need.Needed:
		return HandoverPending
	case isLive:
		return HandoverDone
	case s.KeepsUnreferenced(): // this node may have lost the reference
		return HandoverPending
	}
	return HandoverUnreferenced
}

// mustHandOver reports whether a block belongs to other nodes, which may need this node's file.
func (s *Store) mustHandOver(h Hash) bool {
	if !s.HandsOverBlocks() {
		return false
	}
	view, err := s.Index.Placement.topology.View(layout.PrefixOf(h[:]))
	return err == nil && !slices.Contains(view.ReadSet().Nodes, s.env.Self())
}
