package local

import (
	"cmp"
	"context"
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

// HandoverStates returns this node's state of each block, as a member of the replica set that the plan with the same
// index reads. The caller may delete the only other copy, so HandoverDone requires evidence that the disks work.
//
// Cost: the read of at most one block for each disk.
func (s *Store) HandoverStates(ctx context.Context, hashes []Hash, plans []migration.Plan) []HandoverState {
	epoch, trust := s.DiskEpoch(), s.PresenceTrust()
	states := make([]HandoverState, len(hashes))
	var recorded []Hash
	for i, h := range hashes {
		states[i] = s.readHandoverState(h, plans[i])
		if states[i] == HandoverDone {
			recorded = append(recorded, h)
		}
	}
	if trust == PresenceConfirmed && s.canReadSample(ctx, recorded, epoch) {
		return states
	}

	// HandoverUnreferenced remains valid, because it rests on the references alone.
	for i, state := range states {
		if state == HandoverDone {
			states[i] = HandoverPending
		}
	}
	return states
}

// readHandoverState returns the state of a block according to the metadata store.
func (s *Store) readHandoverState(h Hash, plan migration.Plan) HandoverState {
	var need RepairNeed
	var isLive bool
	err := s.tables.ViewLocal(h[:], func(r *replica.Reader) error {
		var needErr, liveErr error
		need, needErr = s.Index.assessRepair(r, h)
		isLive, liveErr = s.rows.hasLiveRef(r)
		return cmp.Or(migration.AdmitRead(s.env, r.Records(), plan), needErr, liveErr)
	})

	switch {
	case err != nil:
		return HandoverPending // in doubt, the former replica keeps its file
	case need.Needed:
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
	view, err := s.Index.Placement.topology.View(layout.PrefixOf(h[:]))
	return err == nil && !slices.Contains(view.ReadSet().Nodes, s.env.Self())
}
