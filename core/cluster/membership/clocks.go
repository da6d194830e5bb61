package membership

import (
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/rt"
)

const (
	// ClockWarn is the offset between this node's wall clock and the cluster median above which the node logs
	// a warning.
	ClockWarn = time.Second
	// readingMaxAge is how long a reading of a peer's wall clock remains valid.
	readingMaxAge = time.Minute
)

// peerClocks holds the clock readings that peers reported in their gossip responses.
type peerClocks struct {
	readings map[rt.NodeID]clockReading
	offset   time.Duration // of the local wall clock from the median
	// corrected is the local wall clock after the adjustment that a majority last agreed on, in the form of
	// clockReading.wallAtZero. It is zero before the first comparison.
	corrected time.Time
	warned    bool
}

type clockReading struct {
	at    time.Duration // time of the reading, on the local monotonic clock
	delay time.Duration // estimated age of the reading on arrival
	stamp hlc.Stamp     // peer's newest HLC timestamp
	// wallAtZero is the peer's wall clock at the moment when the local monotonic clock was zero, so jumps of
	// the local wall clock do not affect it.
	wallAtZero time.Time
	// compliance is the peer's compliance clock minus the local monotonic clock.
	compliance time.Duration
}

// onClockReading records the clock readings in a peer's gossip response and adjusts this node's clocks. rtt
// is the round-trip time of the exchange.
//
// Timestamps in ordinary messages advance the HLC by at most hlc.SkewMax (see hlc.Clock.MergeBounded), so
// that one bad clock cannot move all others. Here, a timestamp that a majority of the storage nodes has
// reached is merged without that limit. This lets a node that is far behind catch up, including a new node in
// a cluster whose clocks were once far ahead. If a majority of the wall clocks differs from this node's by
// more than hlc.SkewMax in the same direction, the node corrects its wall clock reading before it issues
// timestamps.
func (c *Cluster) onClockReading(peer rt.NodeID, resp *gossipResponse, rtt time.Duration) {
	now, peers := c.env.Now(), time.UnixMilli(resp.Wall).UTC()
	c.lock.Lock()
	c.clocks.readings[peer] = clockReading{now, rtt / 2, resp.Stamp, peers.Add(-now),
		rt.AddDurations(resp.Compliance, -now)}
	for id := range c.clocks.readings { //det:ok the keys are deleted, in any order
		if !c.doc.isMember(id) {
			delete(c.clocks.readings, id)
		}
	}
	c.lock.Unlock()

	c.adjustClocks()
	if resp.Accepted != 0 {
		c.clock.ObservePeer(hlc.Dates{Accepted: resp.Accepted, Confirmed: resp.Confirmed})
	}
}

// adjustClocks compares the local clocks with the recorded readings, and passes the result to the HLC.
func (c *Cluster) adjustClocks() {
	own := c.clock.Reached()
	now, self := c.env.Now(), c.env.Self()
	origin := c.env.Wall().Add(-now)
	c.lock.Lock()
	voters := c.doc.votersExcept(rt.NodeID{})
	offset, correction, reached := c.clocks.compareClocks(voters.Nodes, self, now, origin, own)
	c.clocks.offset, c.clocks.corrected = offset, origin.Add(correction)
	result := hlc.Comparison{Alone: c.doc.decidesDateAlone(self)}
	if correction.Abs() > hlc.SkewMax {
		result.Corrected = c.clocks.corrected
	}
	if c.clocks.hasAgreement(voters, self, now) {
		result.Agreed = c.clocks.corrected
	}
	c.clock.SetComparison(result)
	c.advanceComplianceClock(voters.Nodes)
	warn := max(offset, -offset) > ClockWarn
	changed := warn != c.clocks.warned
	c.clocks.warned = warn
	c.lock.Unlock()

	c.clock.Merge(reached)
	c.env.Gauge("clock_offset_seconds", offset.Seconds())
	switch {
	case changed && warn:
		c.env.Warn("this node's clock differs from its peers': synchronize it, for example with NTP", "offset", offset,
			"tolerated", hlc.SkewMax)
	case changed:
		c.env.Info("this node's clock agrees with its peers' again", "offset", offset)
	}
}

// compareClocks compares the local clock with the voters' readings. offset is how far the local wall clock is
// ahead of the median of all fresh readings, including its own. correction is the largest adjustment that a
// majority of the voters agrees the local clock needs. reached is the newest HLC timestamp that a majority is
// known to have reached. origin is the local wall clock at monotonic time zero.
//
// While a voter has no fresh reading, this node votes with its corrected clock. Otherwise one node of three
// would fall back to its wrong clock as soon as another node stopped.
func (k *peerClocks) compareClocks(voters []rt.NodeID, self rt.NodeID, now time.Duration, origin time.Time,
	own hlc.Stamp) (offset, correction time.Duration, reached hlc.Stamp) {
	var walls []time.Duration
	var stamps []hlc.Stamp
	for _, id := range voters {
		r, ok := k.readings[id]
		if id == self {
			r, ok = clockReading{at: now, stamp: own, wallAtZero: origin}, true
		}
		if !ok {
			continue
		}
		stamps = append(stamps, r.stamp)
		if now-r.at <= readingMaxAge {
			walls = append(walls, r.wallAtZero.Add(r.delay).Sub(origin))
		}
	}
	majority := len(voters)/2 + 1
	slices.Sort(walls)
	slices.Sort(stamps)
	votes := slices.Clone(walls)
	if len(walls) < len(voters) && slices.Contains(voters, self) && !k.corrected.IsZero() {
		votes[slices.Index(votes, 0)] = k.corrected.Sub(origin)
		slices.Sort(votes)
	}
	if n := len(votes); n >= majority {
		correction = max(votes[n-majority], 0) + min(votes[majority-1], 0)
	}
	if n := len(stamps); n >= majority {
		reached = stamps[n-majority]
	}
	if !slices.Contains(voters, self) {
		walls = append(walls, 0)
		slices.Sort(walls)
	}
	return -(walls[(len(walls)-1)/2]/2 + walls[len(walls)/2]/2), correction, reached
}

// hasAgreement reports whether a read quorum of the voters, which a node needs anyway to serve requests, agrees with
// the corrected clock. It must include a peer, and outnumber the voters that are known to disagree.
func (k *peerClocks) hasAgreement(voters layout.QuorumSet, self rt.NodeID, now time.Duration) bool {
	agreeing, dissenting := []rt.NodeID{self}, 0
	for _, id := range voters.Nodes {
		switch r, ok := k.readings[id]; {
		case !ok || now-r.at > readingMaxAge:
		case r.wallAtZero.Sub(k.corrected).Abs() <= hlc.SkewMax:
			agreeing = append(agreeing, id)
		default:
			dissenting++
		}
	}
	return len(agreeing) > max(1, dissenting) &&
		voters.HasReadQuorum(func(id rt.NodeID) bool { return slices.Contains(agreeing, id) })
}

// decidesDateAlone reports whether a node may serve requests without having heard from any other.
func (d document) decidesDateAlone(self rt.NodeID) bool {
	voters := d.votersExcept(rt.NodeID{})
	return len(d.ID) > 0 && voters.HasReadQuorum(func(id rt.NodeID) bool { return id == self }) &&
		(len(voters.Nodes) == 1 || d.witnessesNeeded(self) == 0)
}

// refreshClockReadings keeps the comparison of clocks current where random gossip would not: on a node without
// peers, and while the local clock is in doubt. An outdated reading could otherwise impose a wrong date for
// readingMaxAge after its clock was corrected.
func (c *Cluster) refreshClockReadings() {
	doc, self := c.currentDocument(), c.env.Self()
	if doc.decidesDateAlone(self) {
		c.adjustClocks()
	}
	corrected := c.clock.Corrected()
	if max(corrected.Sub(c.env.Wall()).Abs(), corrected.Sub(c.clock.Wall().Time()).Abs()) > hlc.SkewMax {
		isOffline := func(id rt.NodeID) bool { return !c.isReachable(id) }
		c.startGossip(slices.DeleteFunc(doc.votersExcept(self).Nodes, isOffline), false)
	}
}

// ClockOffset returns how far this node's wall clock is ahead of the median of the members' clocks, negative
// if it is behind. It is zero before the first comparison.
func (c *Cluster) ClockOffset() time.Duration {
	c.lock.Lock()
	defer c.lock.Unlock()
	return c.clocks.offset
}
