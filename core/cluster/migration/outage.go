package migration

import (
	"granary/core/layout"
	"granary/core/layout/outage"
	"granary/core/rt"
)

// nodeAvailability describes a node's ability to serve requests.
type nodeAvailability struct {
	NodeProgress
	reachable, hasSpace bool
}

// QuorumRequirements returns the quorums that requests currently depend on. Only reachable nodes count, and for
// partition writes only nodes with free space. The callbacks are evaluated once per node, so the result is a
// snapshot.
//
// A write needs votes in the read set, from nodes that hold all acknowledged data. In the other live set it
// only needs to be stored.
func (s *RoutingState) QuorumRequirements(reachable, hasSpace func(rt.NodeID) bool) outage.ClusterQuorums {
	if s.Layout == nil {
		return outage.ClusterQuorums{}
	}
	live := []*layout.Version{s.Layout}
	if s.Migrating() {
		live = []*layout.Version{s.Before, s.Layout}
	}

	nodes := map[rt.NodeID]*nodeAvailability{}
	for _, v := range live {
		for _, id := range v.StorageNodes() {
			nodes[id] = &nodeAvailability{s.Node(id), reachable(id), hasSpace(id)}
		}
	}

	for _, id := range s.StandIns() {
		nodes[id] = &nodeAvailability{s.Node(id), reachable(id), hasSpace(id)}
	}
	c := outage.ClusterQuorums{Global: requirementsOf(s.Global, nodes, false), Zones: outage.NodeZones(live...)}
	for _, id := range s.StandIns() {
		if _, hasZone := c.Zones[id]; !hasZone { // it has left the layout, but its loss counts all the same
			c.Zones[id] = layout.ZoneName(id.Short())
		}
	}
	for _, view := range s.Partitions {
		c.Partitions = append(c.Partitions, requirementsOf(view, nodes, true))
	}
	return c
}

// requirementsOf returns the quorums of a view. needsSpace is true if writes to it require free space.
func requirementsOf(v View, nodes map[rt.NodeID]*nodeAvailability, needsSpace bool) (n outage.PartitionQuorums) {
	read := v.ReadSet()
	n.Read = outage.QuorumRequirement{
		Set: read.ForReads(),
		Eligible: func(id rt.NodeID) bool {
			node := nodes[id]
			return node.reachable && (read.Emergency || node.holdsData(read.Version, v.Step))
		},
	}
	for i, set := range v.Live {
		n.Write = append(n.Write, outage.QuorumRequirement{
			Set: set,
			Eligible: func(id rt.NodeID) bool {
				node := nodes[id]
				stores := node.reachable && (node.hasSpace || !needsSpace)
				return stores && (i != v.Read || set.Emergency || node.holdsData(set.Version, v.Step))
			},
		})
	}
	return n
}
