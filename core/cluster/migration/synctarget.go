package migration

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// SyncTarget is a partition, or the global tables, that a node must hold, together with the sources to copy
// it from.
type SyncTarget struct {
	Set              layout.QuorumSet // source replicas
	Merges           bool             // whether MergeTarget returned it
	self             rt.NodeID
	selfCounts       bool // whether the node's own data counts as a source
	needsOtherSource bool // whether at least one other source is required too
	complete         bool // whether the node already holds all of the data
}

// SyncTargetFor returns the sources for the partition with view v. ok is false if the node does not have to hold
// the partition.
//
// The node copies from a read quorum of the view's read set, after which it holds all acknowledged data. It
// counts itself as a source if its own data is complete enough:
//
//   - In the replica set of w.Version or a later version, each member has stored everything that it
//     acknowledged since that version was chosen, unless it has lost a store since then.
//   - Data acknowledged earlier is complete on each member that is in sync.
//
// A replacement store that is going to serve the old set copies from that set, even if reads have moved on. Those
// sources then know of the new store, so nobody counts their read fences together with that of the lost one.
func (w PendingWork) SyncTargetFor(self rt.NodeID, v View) (s SyncTarget, ok bool) {
	set := v.ReadSet()
	if w.Lost && v.Live[0].Version == w.Version && v.Step > w.FencedStep {
		set = v.Live[0]
	}

	held := w.Version == w.Newest && StepsDone{w.Newest, w.Step}.coversStep(v.Layout, v.Step)
	s = SyncTarget{Set: set, self: self, complete: held}
	member := slices.Contains(set.Nodes, self)
	s.needsOtherSource = set.Version >= w.Version && !w.mayHaveLostWrites(set.Version)
	isInSyncWithOlderSet := set.Version < w.Version && w.Synced >= set.Version && member
	s.selfCounts = s.needsOtherSource || isInSyncWithOlderSet
	return s, slices.ContainsFunc(v.Live, func(live layout.QuorumSet) bool {
		return live.Version == w.Version && slices.Contains(live.Nodes, self)
	})
}

// mayHaveLostWrites reports whether an earlier store of the node can have acknowledged writes as a replica of version.
func (w PendingWork) mayHaveLostWrites(version uint64) bool {
	return w.Replaced && (w.LostUpTo == 0 || version <= w.LostUpTo)
}

// HasEnoughSources reports whether the node has copied from enough sources; copied reports whether it has finished
// copying from a given node. A target that the node has already reported as synced is done, regardless of its
// current replica set. So is a partition whose only replica is this node. If fewer sources remain than a
// quorum requires, copying from all of them suffices.
func (s SyncTarget) HasEnoughSources(copied func(rt.NodeID) bool) bool {
	others, from := 0, 0
	for _, id := range s.Set.Nodes {
		if id == s.self {
			continue
		}
		others++
		if copied(id) {
			from++
		}
	}

	if from == others || s.complete {
		return true
	}
	return s.Set.HasReadQuorum(func(id rt.NodeID) bool {
		if id == s.self {
			return s.selfCounts
		}
		return copied(id)
	}) && (from > 0 || !s.needsOtherSource)
}

// WithoutCopy returns the target for a node that skips its copy; see RoutingState.CanSkipCopy.
func (s SyncTarget) WithoutCopy() SyncTarget {
	s.complete = true
	return s
}

// CanSkipCopy reports whether a node may count as in sync with the newest version, in the partition that contains a
// hash prefix, without the rows that it has missed. That is how a full node keeps its vote.
//
// The node must be an in-sync replica of the previous version too. Each other replica must either be one as well, and
// so has the writes that it has acknowledged, or have finished its copy, and so has those of the replica that it
// replaces. Every acknowledged write is then on a write quorum of the new set, as it is between migrations.
func (s *RoutingState) CanSkipCopy(self rt.NodeID, prefix layout.Prefix) bool {
	if s.Before == nil {
		return false
	}
	old, newest := s.Before.QuorumSet(prefix), s.Layout.QuorumSet(prefix)
	if len(old.Nodes) != len(newest.Nodes) || old.Write != newest.Write {
		return false
	}

	stays := func(id rt.NodeID) bool {
		return slices.Contains(old.Nodes, id) && s.Node(id).holdsData(old.Version, 0)
	}
	mayLackWrites := func(id rt.NodeID) bool {
		if s.Node(id).Lost {
			return true
		}
		return !stays(id) && !s.Node(id).holdsData(newest.Version, s.steps.stepAt(prefix))
	}
	return stays(self) && !slices.ContainsFunc(newest.Nodes, mayLackWrites)
}
