package outage

import (
	"cmp"
	"maps"
	"slices"

	"granary/core/layout"
	"granary/core/rt"
)

// LossImpact is the hypothetical loss of a zone or node, and its effect on requests.
type LossImpact struct {
	Zone  layout.ZoneName
	Node  rt.NodeID // zero for the whole zone
	Stops FailedRequests
	// Disconnects is set if some of the requests fail only because surviving nodes cannot communicate.
	Disconnects bool
}

// FaultTolerance reports a cluster's current fault tolerance.
type FaultTolerance struct {
	Partitions int
	// Now describes the requests that already fail.
	Now FailedRequests
	// Losses lists the single zones and nodes whose loss would fail further requests, sorted by zone and
	// node.
	Losses []LossImpact
}

// FaultTolerance evaluates the loss of each single zone and node. Nodes whose requests already fail for lack
// of connections are left out, since every loss would otherwise be blamed for them.
//
// Cost: O(P·n² + N²) without Links, since a partition is evaluated once for each of its own nodes and zones.
func (c ClusterQuorums) FaultTolerance() FaultTolerance {
	s := FaultTolerance{Partitions: len(c.Partitions), Now: c.QuorumFailuresWithout(noneLost)}
	if s.Now == c.totalOutage() {
		return s
	}

	more := map[LossImpact]FailedRequests{} // partitions affected in addition to those that already fail
	for _, p := range c.Partitions {
		now := p.failuresWithout(noneLost)
		for _, l := range c.candidateLosses(p.quorumNodes()) {
			then := p.failuresWithout(c.LostBy(l))
			more[l] = more[l].plus(FailedRequests{then.Reads - now.Reads, then.Writes - now.Writes, false})
		}
	}

	isolated := c.isolatedNodes(s.Now)
	for _, l := range c.candidateLosses(slices.SortedFunc(maps.Keys(c.Zones), rt.NodeID.Compare)) {
		all, changes := c.globalOutage(c.LostBy(l))
		stops := s.Now.plus(more[l]).plus(FailedRequests{Changes: changes})
		if all {
			stops = c.totalOutage()
		}
		if worst := stops.worst(c.failuresAtDisconnected(c.LostBy(l), isolated)); worst != s.Now {
			l.Stops, l.Disconnects = worst, worst != stops
			s.Losses = append(s.Losses, l)
		}
	}
	return s
}

// quorumNodes returns the nodes of all quorums, possibly with duplicates.
func (pq PartitionQuorums) quorumNodes() (ids []rt.NodeID) {
	for _, q := range slices.Concat(pq.Write, []QuorumRequirement{pq.Read}) {
		ids = append(ids, q.Set.Nodes...)
	}
	return ids
}

// candidateLosses returns the single losses that involve the given nodes: each node and each of their zones,
// sorted by zone and node.
func (c ClusterQuorums) candidateLosses(nodes []rt.NodeID) (list []LossImpact) {
	for _, id := range nodes {
		list = append(list, LossImpact{Zone: c.Zones[id]}, LossImpact{Zone: c.Zones[id], Node: id})
	}
	slices.SortFunc(list, func(a, b LossImpact) int {
		return cmp.Or(cmp.Compare(a.Zone, b.Zone), a.Node.Compare(b.Node))
	})
	return slices.Compact(list)
}

// LostBy returns a predicate that reports whether l includes a node.
func (c ClusterQuorums) LostBy(l LossImpact) func(rt.NodeID) bool {
	if l.Node.IsZero() {
		return func(id rt.NodeID) bool { return c.Zones[id] == l.Zone }
	}
	return func(id rt.NodeID) bool { return id == l.Node }
}

// SurvivableFailure is the largest single failure that leaves all requests working. Its value completes the phrase
// "survives the loss of".
type SurvivableFailure string

// The values of Survives.
const (
	AnyZone SurvivableFailure = "any zone"
	AnyNode SurvivableFailure = "any node"
	Nothing SurvivableFailure = "nothing"
)

// Survives returns the largest single failure that leaves all requests working. It returns Nothing if some
// requests already fail.
func (t FaultTolerance) Survives() SurvivableFailure {
	switch {
	case !t.Now.IsZero() || slices.ContainsFunc(t.Losses, func(l LossImpact) bool { return !l.Node.IsZero() }):
		return Nothing
	case len(t.Losses) > 0:
		return AnyNode
	}
	return AnyZone
}

// WorseThan reports whether the loss of a single zone, or of a single node, fails a kind of request that it
// did not fail in before.
func (t FaultTolerance) WorseThan(before FaultTolerance) bool {
	zone, node := t.worstFailures()
	zoneBefore, nodeBefore := before.worstFailures()
	return zone.hasKindBeyond(zoneBefore) || node.hasKindBeyond(nodeBefore)
}

// worstFailures returns the most requests of each kind that the loss of some zone would fail,
// and the same for the loss of some node.
func (t FaultTolerance) worstFailures() (zone, node FailedRequests) {
	for _, l := range t.Losses {
		if l.Node.IsZero() {
			zone = zone.worst(l.Stops)
		} else {
			node = node.worst(l.Stops)
		}
	}
	return zone, node
}

// hasKindBeyond reports whether r includes a kind of request of which none fails in o.
func (r FailedRequests) hasKindBeyond(o FailedRequests) bool {
	return (r.Reads > 0 && o.Reads == 0) || (r.Writes > 0 && o.Writes == 0) || (r.Changes && !o.Changes)
}
