package migration

import (
	"bytes"
	"iter"
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// RoutingState is the routing state derived from the cluster document: the live replica sets of each partition, and
// the set that serves reads. It is computed once per document change and is immutable.
type RoutingState struct {
	Layouts
	// Node returns a node's migration progress, or the zero value for a non-member.
	Node func(rt.NodeID) NodeProgress
	// Global is the view of the global tables. Partitions holds the view of each partition, using the larger
	// partition count of the live versions. Both are empty before the first layout.
	Global     View
	Partitions []View

	steps partitionSteps
	// before and newest cache the replica sets of the previous and the newest version.
	before, newest replicaSets
	// fencedByOne and fencedByTwo are the highest steps that at least one node, and at least two nodes, have
	// read-fenced against the previous version.
	fencedByOne, fencedByTwo int
	// outgoing lists the nodes that transfer the registers of the previous version and read-fence it: its storage
	// nodes, and their stand-ins if all of them are lost. outgoingVoters holds their quorums.
	outgoing       []rt.NodeID
	outgoingVoters layout.QuorumSet
	// standIns caches the results of standInsFor by version. Only NewRoutingState adds to it.
	standIns map[uint64][]rt.NodeID
}

// NewRoutingState computes the state for the given layouts and node progress. It reuses unchanged parts of prev, the
// previous state, which may be nil.
func NewRoutingState(l Layouts, node func(rt.NodeID) NodeProgress, prev *RoutingState) *RoutingState {
	if prev == nil {
		prev = &RoutingState{}
	}
	s := &RoutingState{Layouts: l, Node: withStepsOf(l.NewestNumber(), node), standIns: map[uint64][]rt.NodeID{}}
	if l.Layout == nil {
		return s
	}

	s.steps = s.stepsOf(prev.steps)
	if l.Migrating() {
		s.findOutgoingNodes()
	}

	s.fencedByOne, s.fencedByTwo = s.highestFencedSteps()
	s.newest = s.replicaSets(l.Layout, prev.newest)
	partitions := l.Layout.Params.Partitions
	var before []layout.QuorumSet
	if l.Migrating() {
		s.before = s.replicaSets(l.Before, prev.before)
		partitions, before = max(partitions, l.Before.Params.Partitions), []layout.QuorumSet{s.voterSet(l.Before)}
	}

	globalStep := 0
	if s.steps.byPartition != nil {
		globalStep = layout.GlobalStep
	}

	s.Global = s.buildView(before, []layout.QuorumSet{s.voterSet(l.Layout)}, globalStep)
	if s.canReusePartitionViews(prev) {
		s.Partitions = prev.Partitions
		return s
	}

	s.Partitions = make([]View, partitions)
	for p := range s.Partitions {
		first, _ := layout.Partition(p).Range(partitions)
		if l.Migrating() {
			before = s.before.setAt(first)
		}
		s.Partitions[p] = s.buildView(before, s.newest.setAt(first), s.steps.stepAt(first))
	}
	return s
}

// withStepsOf wraps node so that it reports synced steps only for the migration to version. Each migration numbers
// its steps anew, so those that a straggler has reported for an earlier one would stand for the wrong partitions.
func withStepsOf(version uint64, node func(rt.NodeID) NodeProgress) func(rt.NodeID) NodeProgress {
	return func(id rt.NodeID) NodeProgress {
		progress := node(id)
		if progress.SyncedSteps.Version != version {
			progress.SyncedSteps = StepsDone{}
		}
		return progress
	}
}

// canReusePartitionViews reports whether the partition views of prev are still valid: no migration is
// running, the layout is the same, and none of its nodes is lost. After a loss, views depend on the nodes' progress.
func (s *RoutingState) canReusePartitionViews(prev *RoutingState) bool {
	return !s.Migrating() && !prev.Migrating() && s.steps.version == prev.steps.version &&
		s.newest.version == prev.newest.version && s.newest.lost == 0
}

// buildView returns the view for partitions in the given step. It contains the replica set of the newest
// version and, until it is retired, the set of the previous version.
func (s *RoutingState) buildView(before, newest []layout.QuorumSet, step int) View {
	view := View{Layout: s.NewestNumber(), Live: newest, Step: step}
	if set := s.emergencySetIfNeeded(newest[0], step); set.Emergency {
		view.Live = []layout.QuorumSet{set}
	}

	// If all new replicas are lost, no data has to move, because their stand-ins include the old replicas.
	if len(before) == 0 || s.isEntirelyLost(newest[0]) {
		return view
	}

	// Writes go to the old set until it is retired, because other coordinators may still read from it.
	fenced := s.isReadFenced(newest[0], step)
	if fenced && s.isSetRetired(before[0], step) {
		return view
	}

	// Reads and votes move to the new set as soon as it holds the data, or a read fence leaves no choice.
	old := s.emergencySetIfNeeded(before[0], step)
	if fenced || s.allSynced(newest[0], step) || (s.isSoleStoreReplaced(before[0]) && s.isReadable(newest[0], step)) {
		view.Live, view.Read = []layout.QuorumSet{old, view.Live[0]}, 1
	} else {
		view.Live = []layout.QuorumSet{old, newest[0]} // the new replicas are not expected to be in sync yet
	}
	return view
}

// isSoleStoreReplaced reports whether a set consists of one node, which has lost a store. That store may have retired
// the set, and no other node has a read fence to show it. Its replacement counts as in sync without having copied
// anything, so it may lack all that the new set has acknowledged since.
func (s *RoutingState) isSoleStoreReplaced(set layout.QuorumSet) bool {
	return len(set.Nodes) == 1 && s.Node(set.Nodes[0]).Generation > 1
}

// allViews yields the view of each partition, followed by the view of the global tables.
func (s *RoutingState) allViews() iter.Seq[View] {
	return func(yield func(View) bool) {
		for _, view := range s.Partitions {
			if !yield(view) {
				return
			}
		}
		yield(s.Global)
	}
}

// hasView reports whether the view of any partition, or that of the global tables, matches.
func (s *RoutingState) hasView(matches func(View) bool) bool {
	return slices.ContainsFunc(s.Partitions, matches) || matches(s.Global)
}

// PreviousRetired reports whether the previous version is retired in every partition and in the global tables.
func (s *RoutingState) PreviousRetired() bool {
	return !s.hasView(func(view View) bool { return len(view.Live) > 1 })
}

// Guard returns the record against which a node's store must check each request: the layout versions that it
// rejects as outdated, and the versions for which it holds all data.
func (s *RoutingState) Guard(self rt.NodeID, store []byte) Guard {
	progress, enforced := s.Node(self), s.ProgressWithStore(self, store)
	g := Guard{Newest: s.NewestNumber(), ReadFence: max(enforced.ReadFenced, s.Stable)}
	if s.Before != nil {
		// A version is chosen only after the migration to its predecessor has ended. A node that has missed that end
		// would otherwise lose the fences of its steps, and serve partitions that it has dropped.
		g.ReadFence = max(g.ReadFence, s.Before.Number)
	}
	if bytes.Equal(progress.Store, store) {
		g.Since = progress.Since
		g.Synced = progress.Synced
		g.SyncedStep = progress.SyncedSteps.Step
	}
	if s.Migrating() && enforced.ReadFencing.Version == g.Newest {
		g.ReadFenceStep = enforced.ReadFencing.Step
	}
	isOtherStoreRecorded := !bytes.Equal(progress.Store, store) && progress.Generation > 0
	g.Replacement = g.Synced == 0 && (progress.Generation > 1 || isOtherStoreRecorded)
	return g
}

// progressMatches returns a predicate that reports whether a node's progress satisfies has.
func (s *RoutingState) progressMatches(has func(NodeProgress) bool) func(rt.NodeID) bool {
	return func(id rt.NodeID) bool { return has(s.Node(id)) }
}

// unsyncedFunc returns a predicate that reports whether a node is not yet in sync with the newest version for
// the partitions in a step.
func (s *RoutingState) unsyncedFunc(step int) func(rt.NodeID) bool {
	return s.progressMatches(func(n NodeProgress) bool { return !n.isSynced(s.NewestNumber(), step) })
}

// allSynced reports whether every node in a replica set of the newest version is in sync for the partitions
// in a step. The new set then tolerates as many failures as the old one.
func (s *RoutingState) allSynced(set layout.QuorumSet, step int) bool {
	return !slices.ContainsFunc(set.Nodes, s.unsyncedFunc(step))
}

// isSetRetired reports whether a replica set of the previous version is retired for the partitions in a step.
// It is retired once its nodes without a read fence no longer form a read quorum, so a coordinator that knows
// only that version can reach neither a read nor a write quorum.
func (s *RoutingState) isSetRetired(set layout.QuorumSet, step int) bool {
	return !set.HasReadQuorum(s.progressMatches(func(n NodeProgress) bool {
		return !n.Lost && !n.isReadFenced(s.NewestNumber(), step)
	}))
}

// UnsyncedNodes returns the storage nodes of the newest version that are neither in sync with it nor lost.
func (s *RoutingState) UnsyncedNodes() []rt.NodeID {
	return slices.DeleteFunc(s.Layout.StorageNodes(),
		s.progressMatches(func(n NodeProgress) bool { return n.Lost || n.Synced >= s.NewestNumber() }))
}
