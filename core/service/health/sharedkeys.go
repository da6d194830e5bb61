package health

import (
	"slices"

	"granary/core/cluster/membership"
	"granary/core/rt"
)

// listSharedKeys returns that part of this node's report.
func (m *Monitor) listSharedKeys() []rt.NodeID {
	return slices.DeleteFunc(m.Cluster.MemberIDs(), func(id rt.NodeID) bool { return !m.Cluster.IsKeyShared(id) })
}

// markSharedKeys sets KeyShared in the nodes for which any report does.
func (s ClusterSurvey) markSharedKeys(nodes []membership.NodeStatus) {
	reported := map[rt.NodeID]bool{}
	for _, n := range nodes {
		for _, id := range s.reports[n.ID].SharedKeys {
			reported[id] = true
		}
	}
	for i, n := range nodes {
		nodes[i].KeyShared = n.KeyShared || reported[n.ID]
	}
}
