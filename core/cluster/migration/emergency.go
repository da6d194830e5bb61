package migration

import (
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// emergencySetIfNeeded returns the set through which a partition is served after a loss of nodes; see DESIGN.md, "Lost
// nodes". That is set itself, unless it has lost nodes and its in-sync survivors are no read quorum. Waiting for
// more of them to sync could then take days, or forever if they are each other's sources.
func (s *RoutingState) emergencySetIfNeeded(set layout.QuorumSet, step int) layout.QuorumSet {
	if !s.hasLostNodes(set) {
		return set
	}
	inSync := s.progressMatches(func(n NodeProgress) bool { return !n.Lost && n.holdsData(set.Version, step) })
	if set.HasReadQuorum(inSync) {
		return set
	}

	if !slices.ContainsFunc(set.Nodes, inSync) {
		if len(s.standInsFor(set.Version)) == 0 {
			return set // only gateways are left
		}
		set.Nodes, set.StandIns = s.standInsFor(set.Version), true
	}
	set.Emergency = true
	set.Zones = nil
	set.Read = len(set.Nodes)
	set.Write = len(set.Nodes)
	return set
}

// hasLostNodes reports whether any of the nodes that a layout assigned to set is lost.
func (s *RoutingState) hasLostNodes(set layout.QuorumSet) bool {
	return set.Reduced || s.isEntirelyLost(set)
}

// isEntirelyLost reports whether all nodes of a set are lost. Such a set is the only kind that still lists lost nodes.
func (s *RoutingState) isEntirelyLost(set layout.QuorumSet) bool { return s.Node(set.Nodes[0]).Lost }

// standInsFor returns the nodes that may hold data of any partition of a live version: the surviving storage nodes of
// that version and of the adjacent ones. A former replica keeps a partition until all new ones are in sync, and a
// future replica receives its writes. If the preceding version has lost nodes too, its own stand-ins may have the only
// copy, so they are included.
func (s *RoutingState) standInsFor(version uint64) []rt.NodeID {
	if nodes, ok := s.standIns[version]; ok {
		return nodes
	}
	nodes := s.Layout.StorageNodes()
	if s.Before != nil {
		nodes = append(nodes, s.Before.StorageNodes()...)
	}
	for earlier, hasLoss := version-1, true; hasLoss; earlier-- {
		roles, _, _ := s.RolesAt(earlier) // none before the start of the history
		hasLoss = false
		for _, role := range roles {
			if role.IsStorageNode() {
				nodes, hasLoss = append(nodes, role.Node), hasLoss || s.Node(role.Node).Lost
			}
		}
	}
	slices.SortFunc(nodes, rt.NodeID.Compare)
	s.standIns[version] = slices.DeleteFunc(slices.Compact(nodes), s.isLostFunc())
	return s.standIns[version]
}

// StandIns returns the nodes that store data in place of lost replicas, possibly with duplicates.
// Some may have no role.
func (s *RoutingState) StandIns() []rt.NodeID {
	return slices.Concat(s.standIns[s.NewestNumber()-1], s.standIns[s.NewestNumber()])
}

// findOutgoingNodes sets outgoingVoters and outgoing for a running migration.
func (s *RoutingState) findOutgoingNodes() {
	s.outgoingVoters, s.outgoing = s.voterSet(s.Before), s.Before.StorageNodes()
	if s.isEntirelyLost(s.outgoingVoters) {
		s.outgoingVoters = s.emergencySetIfNeeded(s.outgoingVoters, layout.GlobalStep)
		s.outgoing = append(s.outgoing, s.standInsFor(s.Before.Number)...)
	}
}
