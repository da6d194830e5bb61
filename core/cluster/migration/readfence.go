package migration

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// highestFencedSteps returns the highest migration step for which at least one node rejects reads under the
// previous layout version, and the highest for which at least two nodes do.
func (s *RoutingState) highestFencedSteps() (one, two int) {
	if !s.Migrating() {
		return 0, 0
	}
	for _, id := range s.outgoing {
		step := 0
		switch n := s.Node(id); {
		case n.ReadFenced >= s.NewestNumber():
			step = layout.LastStep
		case n.ReadFencing.Version == s.NewestNumber():
			step = n.ReadFencing.Step
		}
		one, two = max(one, step), max(two, min(one, step))
	}
	return one, two
}

// isReadFenced reports whether some node has read-fenced the previous version for the partitions in a step,
// which implies that it found their set in the newest version readable. A single node might be lying, so its
// fence counts only if that set can really have been readable.
func (s *RoutingState) isReadFenced(newest layout.QuorumSet, step int) bool {
	if step <= s.fencedByTwo {
		return true
	}
	return step <= s.fencedByOne && s.mayHaveBeenReadable(newest, step)
}

// mayHaveBeenReadable is like isReadable, but allows for nodes and stores that have been lost since. A fenced node is
// no source in its old set, so ignoring its fence could leave their replacements without enough sources for good.
func (s *RoutingState) mayHaveBeenReadable(newest layout.QuorumSet, step int) bool {
	return s.hasLostNodes(newest) || newest.HasWriteQuorum(func(id rt.NodeID) bool {
		// The only node of a version needs no source to get in sync with it, so it is soon no replacement any more.
		n, isOnlyNode := s.Node(id), len(s.outgoing) == 1 && s.outgoing[0] == id
		return n.isSynced(s.NewestNumber(), step) || n.IsReplacement() || (isOnlyNode && n.Generation > 1)
	})
}

// MayHaveEnded reports whether a peer's claim that the running migration has ended is credible: all sets of the newest
// version can have been readable.
func (s *RoutingState) MayHaveEnded() bool {
	wasNeverReadable := func(v View) bool { return len(v.Live) > 1 && !s.mayHaveBeenReadable(v.Live[1], v.Step) }
	return !s.hasView(wasNeverReadable)
}

// isReadable reports whether a write quorum of a replica set of the newest version is in sync.
func (s *RoutingState) isReadable(newest layout.QuorumSet, step int) bool {
	lacks := s.unsyncedFunc(step)
	return newest.HasWriteQuorum(func(id rt.NodeID) bool { return !lacks(id) })
}

// FenceableStep returns the migration step up to which node self may read-fence the previous version. It
// returns 0 if there is no such step or the node has already fenced it, and layout.LastStep if all steps
// qualify.
//
// A step qualifies when all of its replica sets in the newest version are readable, every Paxos register that
// may have been decided without the new voters has been transferred to them, and no straggler is still being
// waited for. If a partition moves to a single node, no step qualifies before all do.
func (s *RoutingState) FenceableStep(self rt.NodeID, reachable, waitsFor func(rt.NodeID) bool) (step int) {
	switch {
	case s.Node(self).ReadFenced >= s.NewestNumber():
		return 0
	case s.mustProveRetirement(self):
		return layout.LastStep
	case !slices.Contains(s.outgoing, self) || !s.hasTransferredRegisters():
		return 0
	}

	first := layout.LastStep + 1 // first step that cannot be fenced yet
	for view := range s.allViews() {
		if newest := view.Live[len(view.Live)-1]; view.Step < first && !s.isReadFenced(newest, view.Step) &&
			len(view.Live) > 1 && !s.canReadFence(view, reachable, waitsFor) {
			first = view.Step
		}
	}

	if first <= layout.LastStep && slices.ContainsFunc(s.Partitions, View.movesToSingleNode) {
		return 0
	}

	step = min(first-1, s.replacementFenceLimit(self, s.Node(self)))
	if s.Node(self).isReadFenced(s.NewestNumber(), step) {
		return 0
	}
	return step
}

// replacementFenceLimit returns the last step that a node with the given progress may read-fence, considering that its
// store may be unknown to the other old replicas. A migration must be running.
//
// If such a store is lost too, its successor can get the same generation, and then fails to supersede its fence. The
// store therefore fences a set only when too few sources are left there to bring a successor in sync. It does not wait
// for other stores in the same position, which are no sources.
func (s *RoutingState) replacementFenceLimit(self rt.NodeID, own NodeProgress) int {
	mayBeUnannounced := func(n NodeProgress) bool { return n.Generation > 1 && !n.holdsData(s.Before.Number, 0) }
	limit := layout.LastStep
	if !mayBeUnannounced(own) {
		return limit
	}
	for view := range s.allViews() {
		mayBeSource := func(id rt.NodeID) bool {
			n := s.Node(id)
			return id != self && !mayBeUnannounced(n) && !n.isReadFenced(view.Layout, view.Step)
		}
		if len(view.Live) > 1 && slices.Contains(view.Live[0].Nodes, self) && view.Live[0].HasReadQuorum(mayBeSource) {
			limit = min(limit, view.Step-1)
		}
	}
	return limit
}

// ProgressWithStore returns the progress of a node with the given store. If the document lists another store, the
// result starts a new generation, which inherits the read fence only as far as it could raise that fence itself.
func (s *RoutingState) ProgressWithStore(id rt.NodeID, store []byte) NodeProgress {
	p := s.Node(id).WithStore(store)
	if p.Generation == 0 {
		return s.Node(id)
	}
	if !s.Migrating() {
		return p
	}

	limit := s.replacementFenceLimit(id, p)
	if limit < layout.LastStep && p.isReadFenced(s.NewestNumber(), limit+1) {
		p.ReadFenced, p.ReadFencing = min(p.ReadFenced, s.Before.Number), StepsDone{s.NewestNumber(), limit}
	}
	return p
}

// hasTransferredRegisters reports whether a read quorum of the previous version's voters has transferred its
// registers. A migration must be running. If a report may have been lost with its store, a read fence serves as proof,
// since none is raised before the transfer.
func (s *RoutingState) hasTransferredRegisters() bool {
	hasLostStore := s.progressMatches(func(n NodeProgress) bool { return n.Generation > 1 })
	if s.fencedByOne > 0 && slices.ContainsFunc(s.outgoing, hasLostStore) {
		return true
	}
	return s.outgoingVoters.HasReadQuorum(s.progressMatches(func(n NodeProgress) bool {
		return n.RegistersTransferred >= s.NewestNumber()
	}))
}

// mustProveRetirement reports whether a node should record its read fence although the migration has ended. Every
// node derives the end from the fences in its document. If one of them may have been lost with its store, or is
// ignored because its node was removed, those who have yet to do so need another.
func (s *RoutingState) mustProveRetirement(self rt.NodeID) bool {
	if s.Before == nil || s.Migrating() {
		return false
	}
	mayHaveLostFence := s.progressMatches(func(n NodeProgress) bool {
		isRemoved := n.Lost && n.Generation == 0
		return (n.Generation > 1 || isRemoved) && n.ReadFenced < s.NewestNumber()
	})
	if !slices.ContainsFunc(s.Before.StorageNodes(), mayHaveLostFence) {
		return false
	}

	// If no node of the previous version is left, the fences of its stand-ins count.
	return s.Before.IsStorageNode(self) || (s.Layout.IsStorageNode(self) && s.isEntirelyLost(s.voterSet(s.Before)))
}

// canReadFence reports whether a node may be the first to read-fence a partition's old replica set. A write
// quorum of the new set must be in sync. If the new set has stragglers, none may still be waited for, and a
// read quorum of its in-sync nodes must be reachable.
func (s *RoutingState) canReadFence(v View, reachable, waitsFor func(rt.NodeID) bool) bool {
	newest, lacks := v.Live[len(v.Live)-1], s.unsyncedFunc(v.Step)
	if !s.isReadable(newest, v.Step) {
		return false
	}
	stragglers := slices.DeleteFunc(slices.Clone(newest.Nodes), func(id rt.NodeID) bool { return !lacks(id) })
	if len(stragglers) == 0 {
		return true
	}
	return !slices.ContainsFunc(stragglers, waitsFor) && s.hasReadQuorum(newest, v.Step, reachable)
}

// ReadsBlocked reports whether reads of some partition fail but would succeed if the migration advanced,
// because its old replica set has no reachable read quorum and its new set has one.
func (s *RoutingState) ReadsBlocked(reachable func(rt.NodeID) bool) bool {
	if !slices.ContainsFunc(s.Before.StorageNodes(), func(id rt.NodeID) bool { return !reachable(id) }) {
		return false
	}
	return s.hasView(func(view View) bool {
		return view.ReadSet().Version < view.Layout && !s.hasReadQuorum(view.Live[0], view.Step, reachable) &&
			s.hasReadQuorum(view.Live[1], view.Step, reachable)
	})
}

// hasReadQuorum reports whether a read quorum of set is reachable and holds all acknowledged data for the
// partitions in a step.
func (s *RoutingState) hasReadQuorum(set layout.QuorumSet, step int, reachable func(rt.NodeID) bool) bool {
	return set.HasReadQuorum(func(id rt.NodeID) bool {
		return reachable(id) && (set.Emergency || s.Node(id).holdsData(set.Version, step))
	})
}
