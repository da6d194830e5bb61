package migration

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// replicaSets caches a version's replica set for each partition, with lost nodes removed.
type replicaSets struct {
	version *layout.Version
	lost    int // number of lost nodes, which never decreases
	sets    []layout.QuorumSet
}

// replicaSets returns the replica sets of a version. It reuses prev, the previous result, if it is still
// valid.
func (s *RoutingState) replicaSets(v *layout.Version, prev replicaSets) replicaSets {
	lost := layout.CountNodes(v.StorageNodes(), s.isLostFunc())
	if prev.version == v && prev.lost == lost {
		return prev
	}
	p := replicaSets{v, lost, make([]layout.QuorumSet, v.Params.Partitions)}
	for i := range p.sets {
		first, _ := layout.Partition(i).Range(len(p.sets))
		p.sets[i] = v.QuorumSet(first)
		if lost > 0 {
			p.sets[i] = p.sets[i].WithoutLostNodes(s.isLostFunc())
		}
	}
	return p
}

// setAt returns the replica set of the partition that contains x, as a one-element slice.
func (s replicaSets) setAt(x layout.Prefix) []layout.QuorumSet {
	i := layout.PartitionOf(x, len(s.sets))
	return s.sets[i : i+1 : i+1]
}

// voterSet returns a version's quorum set for the global tables and the Paxos registers.
func (s *RoutingState) voterSet(v *layout.Version) layout.QuorumSet {
	return v.Voters().WithoutLostNodes(s.isLostFunc())
}

// isLostFunc returns a predicate that reports whether a node is marked as lost. Lost nodes are removed from
// replica sets, but quorum sizes stay the same as long as enough nodes remain, so quorums still intersect.
// Data held only by lost nodes is lost.
func (s *RoutingState) isLostFunc() func(rt.NodeID) bool {
	return s.progressMatches(func(n NodeProgress) bool { return n.Lost })
}

// partitionSteps maps each partition to its migration step.
type partitionSteps struct {
	version     *layout.Version // target version of the migration
	byPartition []int           // indexed by partition of the target version; nil if no node is migrating
}

// stepsOf returns the steps of the migration to the newest version, or the zero value if no node is
// migrating. It reuses prev, the previous result, if the layout is unchanged.
func (s *RoutingState) stepsOf(prev partitionSteps) partitionSteps {
	switch {
	case !s.usesSteps():
		return partitionSteps{}
	case prev.byPartition == nil || prev.version != s.Layout:
		return partitionSteps{s.Layout, layout.MigrationSteps(s.Before, s.Layout)}
	}
	return prev
}

// usesSteps reports whether any node is migrating to the newest version in steps. This holds during the
// migration, and afterwards until the last straggler is in sync. A replacement store does not use steps; it
// copies all of its data at once.
func (s *RoutingState) usesSteps() bool {
	isReplacement := s.progressMatches(NodeProgress.IsReplacement)
	return s.Migrating() || (s.Before != nil && len(slices.DeleteFunc(s.UnsyncedNodes(), isReplacement)) > 0)
}

// stepAt returns the migration step of the partition that contains x, or 0 if no node is migrating.
func (s partitionSteps) stepAt(x layout.Prefix) int {
	if s.byPartition == nil {
		return 0
	}
	return s.byPartition[layout.PartitionOf(x, len(s.byPartition))]
}
