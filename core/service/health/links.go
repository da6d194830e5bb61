package health

import (
	"slices"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/layout/outage"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// peerPath is a node's account of the connection for its calls to a member, if that is not a direct one.
type peerPath struct {
	Peer  rt.NodeID    `cbor:"1,keyasint"`
	Down  bool         `cbor:"2,keyasint,omitempty"` // there is no connection
	Kind  rpc.PathKind `cbor:"3,keyasint,omitempty"`
	Relay rt.NodeID    `cbor:"4,keyasint,omitzero"`
}

// indirectPaths returns this node's paths to the members that it has not dialled directly.
func (m *Monitor) indirectPaths() (list []peerPath) {
	for _, id := range m.Cluster.MemberIDs() {
		if path, ok := m.Endpoint.PathTo(id); id != m.Env.Self() && (!ok || path.Kind != rpc.Direct) {
			list = append(list, peerPath{Peer: id, Down: !ok, Kind: path.Kind, Relay: path.Relay})
		}
	}
	return list
}

// connectionGraph combines the paths that the surveyed nodes reported.
type connectionGraph struct {
	nodes  []rt.NodeID               // the nodes that were asked, sorted
	paths  map[[2]rt.NodeID]peerPath // by caller and callee; a direct path has no entry
	silent map[rt.NodeID]bool        // the nodes that did not answer
	pairs  [][2]rt.NodeID            // each pair of nodes that has an entry in paths, once
}

func (s ClusterSurvey) connectionGraph() connectionGraph {
	g := connectionGraph{paths: map[[2]rt.NodeID]peerPath{}, silent: map[rt.NodeID]bool{}}
	for _, n := range s.cluster.Nodes {
		if r, asked := s.reports[n.ID]; asked && n.Connected && !n.Removed && !n.Lost {
			g.nodes, g.silent[n.ID] = append(g.nodes, n.ID), r.failed
		}
	}

	for _, from := range g.nodes {
		for _, p := range s.reports[from].Paths {
			if _, surveyed := g.silent[p.Peer]; !surveyed || p.Peer == from {
				continue
			}
			if _, listed := g.paths[[2]rt.NodeID{p.Peer, from}]; !listed {
				g.pairs = append(g.pairs, [2]rt.NodeID{from, p.Peer})
			}
			g.paths[[2]rt.NodeID{from, p.Peer}] = p
		}
	}
	return g
}

// uses reports whether from is known to call to over a path of the given kind.
func (g connectionGraph) uses(from, to rt.NodeID, kind rpc.PathKind) bool {
	p := g.paths[[2]rt.NodeID{from, to}]
	return !g.silent[from] && !p.Down && p.Kind == kind
}

// dials reports whether from has opened a connection to the port of to, for calls in either direction.
func (g connectionGraph) dials(from, to rt.NodeID) bool {
	return g.uses(from, to, rpc.Direct) || g.uses(to, from, rpc.Reversed)
}

// indirectLinks returns the pairs of nodes of which neither has dialled the other. One end's connection is
// enough, because the other end can reverse it. A member therefore cannot hide a link by its own report.
func (g connectionGraph) indirectLinks() (links []outage.IndirectLink) {
	for _, pair := range g.pairs {
		if a, b := pair[0], pair[1]; !g.dials(a, b) && !g.dials(b, a) {
			links = append(links, outage.IndirectLink{A: a, B: b, Relays: g.relaysBetween(a, b)})
		}
	}
	return links
}

// relaysBetween returns the relays that a and b use, and those that they would switch to. The conditions for
// the latter are those of package nat. A pair that is not connected has no relays.
func (g connectionGraph) relaysBetween(a, b rt.NodeID) []rt.NodeID {
	if !g.uses(a, b, rpc.Relayed) && !g.uses(b, a, rpc.Relayed) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(g.nodes), func(r rt.NodeID) bool {
		inUse := g.paths[[2]rt.NodeID{a, b}].Relay == r || g.paths[[2]rt.NodeID{b, a}].Relay == r
		standby := g.dials(a, r) && g.dials(b, r) && (g.uses(r, a, rpc.Reversed) || g.uses(r, b, rpc.Reversed))
		return r == a || r == b || (!inUse && !standby)
	})
}

// withConnections returns c with the connections between all nodes taken into account.
func (s ClusterSurvey) withConnections(c membership.Status) membership.Status {
	g, zones := s.connectionGraph(), map[rt.NodeID]layout.ZoneName{}
	c.FailingLinks = s.failingLinks(g)
	if len(g.pairs) == 0 && len(c.FailingLinks) == 0 {
		return c
	}
	c.Nodes = slices.Clone(c.Nodes)
	for i, n := range c.Nodes {
		zones[n.ID] = n.Zone
		c.Nodes[i].NoOpenPort = n.NoOpenPort ||
			slices.ContainsFunc(g.nodes, func(from rt.NodeID) bool { return g.uses(from, n.ID, rpc.Reversed) })
	}

	// Two nodes that cannot exchange data are of no more use to each other than two without a connection.
	links := g.indirectLinks()
	for _, l := range c.FailingLinks {
		links = append(links, outage.IndirectLink{A: l.From, B: l.To})
	}
	c.Needs = c.Needs.WithLinks(links, func(id rt.NodeID) layout.ZoneName { return zones[id] })
	return c
}
