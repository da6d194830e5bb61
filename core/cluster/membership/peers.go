package membership

import (
	"cmp"
	"slices"
	"time"

	"granary/core/rt"
)

// peerTracker tracks since when members have been unreachable, and ranks them by distance.
type peerTracker struct {
	*localNode

	// Guarded by docs.lock.
	unreachableSince map[rt.NodeID]time.Duration // when each member became unreachable
}

// keepConnected keeps connections to all other members open and records when each became unreachable.
func (p *peerTracker) keepConnected() {
	doc, _ := p.docs.snapshot()
	absent := map[rt.NodeID]time.Duration{}
	for _, id := range doc.memberIDs() {
		p.endpoint.Preconnect(id)
		if !p.isReachable(id) {
			absent[id] = p.env.Now()
		}
	}
	p.docs.lock.Lock()
	defer p.docs.lock.Unlock()
	for id := range absent {
		if since, ok := p.unreachableSince[id]; ok {
			absent[id] = since
		}
	}
	p.unreachableSince = absent
}

// unreachableFor reports whether a member has been unreachable from this node for at least d.
func (p *peerTracker) unreachableFor(id rt.NodeID, d time.Duration) bool {
	p.docs.lock.Lock()
	defer p.docs.lock.Unlock()
	since, absent := p.unreachableSince[id]
	return absent && p.env.Now()-since >= d
}

// isAbsent reports whether keepConnected last found a member unreachable. The caller must hold docs.lock.
func (p *peerTracker) isAbsent(id rt.NodeID) bool {
	_, absent := p.unreachableSince[id]
	return absent
}

// unknownRTT is the round-trip time assumed for a node in another zone that has not been measured yet.
const unknownRTT = 10 * time.Second

// Nearest returns nodes sorted by proximity: this node, then nodes in its zone, then the rest by measured
// round-trip time, with ties broken by ID. Disconnected nodes come last, because a call to a frozen node
// hangs and costs a hedge delay.
func (c *Cluster) Nearest(nodes []rt.NodeID) []rt.NodeID { return c.peers.nearest(nodes) }

// nearest implements Cluster.Nearest.
func (p *peerTracker) nearest(nodes []rt.NodeID) []rt.NodeID {
	_, cache := p.docs.snapshot()
	self := p.env.Self()
	type ranked struct {
		id   rt.NodeID
		rank time.Duration
	}

	rank := make([]ranked, len(nodes))
	for i, id := range nodes {
		rank[i] = ranked{id, p.distanceTo(cache, self, id)}
	}

	slices.SortFunc(rank, func(a, b ranked) int { return cmp.Or(cmp.Compare(a.rank, b.rank), a.id.Compare(b.id)) })

	out := make([]rt.NodeID, len(nodes))
	for i := range rank {
		out[i] = rank[i].id
	}
	return out
}

func (p *peerTracker) distanceTo(cache *derivedState, self, id rt.NodeID) time.Duration {
	if id == self {
		return -1
	}
	if !p.isReachable(id) {
		return 2 * unknownRTT
	}
	if cache.sameZone(self, id) {
		return 0
	}
	if rtt := p.endpoint.Estimate(id).RTT; rtt.IsKnown() {
		return rtt.Mean
	}
	return unknownRTT
}

// The minimum HedgeDelay, and the delay used when a round-trip time is unknown.
const (
	hedgeDelayMin     = 20 * time.Millisecond
	hedgeDelayUnknown = time.Second
)

// HedgeDelay returns how long to wait for the given nodes before sending a hedged request: the maximum over
// the nodes of the mean round-trip time plus four deviations.
func (c *Cluster) HedgeDelay(nodes []rt.NodeID) time.Duration { return c.peers.hedgeDelay(nodes) }

// hedgeDelay implements Cluster.HedgeDelay.
func (p *peerTracker) hedgeDelay(nodes []rt.NodeID) time.Duration {
	longest := hedgeDelayMin
	for _, id := range nodes {
		if id == p.env.Self() {
			continue
		}
		rtt := p.endpoint.Estimate(id).RTT
		if !rtt.IsKnown() {
			return hedgeDelayUnknown
		}
		longest = max(longest, rtt.Upper())
	}
	return longest
}
