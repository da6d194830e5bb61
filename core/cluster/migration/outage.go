package migration

import (
	"granary/core/layout"
	"granary/core/layout/outage"
	"granary/core/rt"
)

// standing is what a node can do for requests.
type standing struct {
	NodeProgress
	reachable, hasRoom bool
}

// Needs returns what requests need now. Only nodes that are reachable answer, and only those that have room
// store what is written. It asks that once for each node, so the result does not change later.
//
// A write needs the votes of the read set, so nodes that hold all acknowledged data. In the other live set it
// needs to be stored.
func (s *State) Needs(reachable, hasRoom func(rt.NodeID) bool) outage.Cluster {
	if s.Layout == nil {
		return outage.Cluster{}
	}
	live := []*layout.Version{s.Layout}
	if s.Migrating() {
		live = []*layout.Version{s.Before, s.Layout}
	}
	nodes := map[rt.NodeID]*standing{}
	for _, v := range live {
		for _, id := range v.StorageNodes() {
			nodes[id] = &standing{s.Node(id), reachable(id), hasRoom(id)}
		}
	}
	c := outage.Cluster{Global: needs(s.Global, nodes, false), Zones: outage.Zones(live...)}
	for _, view := range s.Parts {
		c.Parts = append(c.Parts, needs(view, nodes, true))
	}
	return c
}

// needs returns the quorums of a view. room says that its writes need room.
func needs(v View, nodes map[rt.NodeID]*standing, room bool) (n outage.Needs) {
	read := v.ReadSet()
	n.Read = outage.Quorum{Set: read.Reading(), Counts: func(id rt.NodeID) bool {
		node := nodes[id]
		return node.reachable && node.holds(read.Version, v.Step)
	}}
	for i, set := range v.Live {
		n.Write = append(n.Write, outage.Quorum{Set: set, Counts: func(id rt.NodeID) bool {
			node := nodes[id]
			stores := node.reachable && (node.hasRoom || !room)
			return stores && (i != v.Read || node.holds(set.Version, v.Step))
		}})
	}
	return n
}
