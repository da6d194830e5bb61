package outage

import (
	"cmp"
	"maps"
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// Loss is a site or a node that may be lost, and what stops then.
type Loss struct {
	Zone  layout.ZoneName
	Node  rt.NodeID // zero: the whole zone
	Stops Effect
}

// Survey is what may fail now.
type Survey struct {
	Parts int
	// Now is what has stopped already.
	Now Effect
	// Losses are the single sites and nodes whose loss would stop more, by zone and node.
	Losses []Loss
}

// Survey tries the loss of every single site and node.
//
// Cost: a partition is looked at once for each of its own nodes and zones; O(P·n² + N²).
func (c Cluster) Survey() Survey {
	s := Survey{Parts: len(c.Parts), Now: c.Without(nobody)}
	if s.Now == c.everything() {
		return s
	}
	more := map[Loss]Effect{} // in partitions, beyond what has stopped already
	for _, p := range c.Parts {
		now := p.effect(nobody)
		for _, l := range c.candidates(p.nodes()) {
			then := p.effect(c.hits(l))
			more[l] = more[l].plus(Effect{then.Reads - now.Reads, then.Writes - now.Writes, false})
		}
	}
	for _, l := range c.candidates(slices.SortedFunc(maps.Keys(c.Zones), rt.NodeID.Compare)) {
		all, changes := c.global(c.hits(l))
		stops := s.Now.plus(more[l]).plus(Effect{Changes: changes})
		if all {
			stops = c.everything()
		}
		if stops != s.Now {
			l.Stops = stops
			s.Losses = append(s.Losses, l)
		}
	}
	return s
}

// nodes returns the nodes of all quorums, some of them more than once.
func (n Needs) nodes() (ids []rt.NodeID) {
	for _, q := range slices.Concat(n.Write, []Quorum{n.Read}) {
		ids = append(ids, q.Set.Nodes...)
	}
	return ids
}

// candidates returns the losses that would hit some nodes: each node, and each of their zones. They are
// ordered by zone and node.
func (c Cluster) candidates(nodes []rt.NodeID) (list []Loss) {
	for _, id := range nodes {
		list = append(list, Loss{Zone: c.Zones[id]}, Loss{Zone: c.Zones[id], Node: id})
	}
	slices.SortFunc(list, func(a, b Loss) int {
		return cmp.Or(cmp.Compare(a.Zone, b.Zone), a.Node.Compare(b.Node))
	})
	return slices.Compact(list)
}

// hits returns a predicate: whether a node is lost.
func (c Cluster) hits(l Loss) func(rt.NodeID) bool {
	if l.Node.IsZero() {
		return func(id rt.NodeID) bool { return c.Zones[id] == l.Zone }
	}
	return func(id rt.NodeID) bool { return id == l.Node }
}

// Survives is the greatest single loss after which all requests go on.
type Survives string

// The values of Survives.
const (
	AnySite Survives = "any site"
	AnyNode Survives = "any node"
	Nothing Survives = "nothing"
)

// Survives returns the greatest single loss that stops nothing. It is Nothing if something has stopped
// already.
func (s Survey) Survives() Survives {
	switch {
	case !s.Now.Nothing() || slices.ContainsFunc(s.Losses, func(l Loss) bool { return !l.Node.IsZero() }):
		return Nothing
	case len(s.Losses) > 0:
		return AnyNode
	}
	return AnySite
}

// Worse reports whether a single site, or a single node, can stop some kind of requests that it could not
// stop before.
func (s Survey) Worse(before Survey) bool {
	site, node := s.worst()
	siteBefore, nodeBefore := before.worst()
	return site&^siteBefore|node&^nodeBefore != 0
}

// worst returns the kinds of requests that some site, and that some node, would stop.
func (s Survey) worst() (site, node kinds) {
	for _, l := range s.Losses {
		if l.Node.IsZero() {
			site |= l.Stops.kinds()
		} else {
			node |= l.Stops.kinds()
		}
	}
	return site, node
}

// kinds is a set of kinds of requests.
type kinds uint8

func (e Effect) kinds() (k kinds) {
	for i, stops := range []bool{e.Reads > 0, e.Writes > 0, e.Changes} {
		if stops {
			k |= 1 << i
		}
	}
	return k
}
