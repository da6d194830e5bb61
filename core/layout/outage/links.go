package outage

import (
	"maps"
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// IndirectLink is a pair of running nodes that have no connection of their own. They can communicate while
// any one of Relays is running, and not at all if it is empty.
type IndirectLink struct {
	A, B   rt.NodeID
	Relays []rt.NodeID
}

// WithLinks returns c with the given indirect links; all other pairs of reachable nodes count as directly
// connected. zone returns the zone of a node, and is needed because a gateway can be a relay.
func (c ClusterQuorums) WithLinks(links []IndirectLink, zone func(rt.NodeID) layout.ZoneName) ClusterQuorums {
	c.Links = links
	if len(links) == 0 {
		return c
	}
	zones := map[rt.NodeID]layout.ZoneName{}
	for _, l := range links {
		for _, id := range slices.Concat(l.Relays, []rt.NodeID{l.A, l.B}) {
			if _, known := zones[id]; !known {
				zones[id] = zone(id)
			}
		}
	}
	maps.Copy(zones, c.Zones)
	c.Zones = zones
	return c
}

// disconnectedPeers returns, for each surviving node, the other surviving nodes that it cannot communicate
// with. Nodes that reach all survivors are absent.
func (c ClusterQuorums) disconnectedPeers(lost func(rt.NodeID) bool) map[rt.NodeID][]rt.NodeID {
	var peers map[rt.NodeID][]rt.NodeID
	survives := func(id rt.NodeID) bool { return !lost(id) }
	for _, l := range c.Links {
		if lost(l.A) || lost(l.B) || slices.ContainsFunc(l.Relays, survives) {
			continue
		}
		if peers == nil {
			peers = map[rt.NodeID][]rt.NodeID{}
		}
		peers[l.A], peers[l.B] = append(peers[l.A], l.B), append(peers[l.B], l.A)
	}
	return peers
}

// failuresAtDisconnected returns the requests that would fail at the worst affected of the nodes that cannot
// reach all survivors, apart from the ignored nodes.
func (c ClusterQuorums) failuresAtDisconnected(lost func(rt.NodeID) bool, ignored []rt.NodeID) (e FailedRequests) {
	peers := c.disconnectedPeers(lost)
	for _, node := range slices.SortedFunc(maps.Keys(peers), rt.NodeID.Compare) {
		if !slices.Contains(ignored, node) {
			e = e.worst(c.QuorumFailuresWithout(func(id rt.NodeID) bool {
				return lost(id) || slices.Contains(peers[node], id)
			}))
		}
	}
	return e
}

// isolatedNodes returns the nodes at which missing links already fail more requests than now.
func (c ClusterQuorums) isolatedNodes(now FailedRequests) []rt.NodeID {
	peers := c.disconnectedPeers(noneLost)
	return slices.DeleteFunc(slices.SortedFunc(maps.Keys(peers), rt.NodeID.Compare), func(node rt.NodeID) bool {
		return c.QuorumFailuresWithout(func(id rt.NodeID) bool { return slices.Contains(peers[node], id) }) == now
	})
}

// worst returns the higher value of each field.
func (r FailedRequests) worst(o FailedRequests) FailedRequests {
	return FailedRequests{max(r.Reads, o.Reads), max(r.Writes, o.Writes), r.Changes || o.Changes}
}
