package migration

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// IsDeadlocked reports whether the replicas of a partition wait for each other for good: too few of them are in sync
// to serve it, and none of the others has enough sources to catch up. It does not depend on which nodes are
// reachable. See DESIGN.md, "Deadlocked replicas".
func (s *RoutingState) IsDeadlocked(v View) bool {
	set := v.ReadSet()
	inSync := s.progressMatches(func(n NodeProgress) bool { return n.holdsData(set.Version, v.Step) })
	if set.Emergency || set.HasReadQuorum(inSync) {
		return false
	}
	return !slices.ContainsFunc(set.Nodes, func(id rt.NodeID) bool {
		work, _ := s.PendingWorkOf(id, s.Node(id).Store, func(rt.NodeID) bool { return false })
		work.Version = max(work.Version, set.Version) // only a copy from this set can end the wait
		target, _ := work.SyncTargetFor(id, v)
		return !inSync(id) && work.Synced < set.Version && target.HasEnoughSources(inSync)
	})
}

// HasDeadlock reports whether any partition, or the global tables, are deadlocked.
func (s *RoutingState) HasDeadlock() bool {
	if s.Layout == nil {
		return false
	}
	return s.hasView(s.IsDeadlocked)
}

// MergeTarget returns the sources of a deadlocked partition that an operator has decided to merge: all of the given
// members, whether they are in sync or not. An image of a former replica may hold rows that no current replica has.
func (w PendingWork) MergeTarget(self rt.NodeID, members []rt.NodeID) SyncTarget {
	// No member has read-fenced the newest version, so none rejects a request that names it.
	return SyncTarget{
		self:   self,
		Merges: true,
		Set: layout.QuorumSet{
			Version:   w.Newest,
			Nodes:     members,
			Read:      len(members),
			Write:     len(members),
			Emergency: true,
		},
	}
}
