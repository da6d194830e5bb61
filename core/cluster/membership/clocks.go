package membership

import (
	"slices"
	"time"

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
	// correction is the adjustment to the local wall clock that a majority last agreed on.
	correction time.Duration
	warned     bool
}

type clockReading struct {
	at    time.Duration // time of the reading, on the local monotonic clock
	ahead time.Duration // peer's wall clock minus the local wall clock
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
	now, wall, own := c.env.Now(), c.env.Wall(), c.clock.Reached()
	peers := time.UnixMilli(resp.Wall).UTC()
	ahead := peers.Add(rtt / 2).Sub(wall)
	c.lock.Lock()
	c.clocks.readings[peer] = clockReading{now, ahead, resp.Stamp, peers.Add(-now),
		rt.AddDurations(resp.Compliance, -now)}
	for id := range c.clocks.readings { //det:ok the keys are deleted, in any order
		if !c.doc.isMember(id) {
			delete(c.clocks.readings, id)
		}
	}
	voters := c.doc.votersExcept(rt.NodeID{}).Nodes
	offset, correction, reached := c.clocks.compareClocks(voters, c.env.Self(), now, own)
	c.clocks.offset, c.clocks.correction = offset, correction
	c.advanceComplianceClock(voters)
	warn := max(offset, -offset) > ClockWarn
	changed := warn != c.clocks.warned
	c.clocks.warned = warn
	c.lock.Unlock()

	c.clock.Merge(reached)
	if max(correction, -correction) > hlc.SkewMax {
		c.clock.SetCorrection(correction)
	} else {
		c.clock.SetCorrection(0)
	}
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
// known to have reached.
//
// While a voter has no fresh reading, this node votes with its corrected clock. Otherwise one node of three
// would fall back to its wrong clock as soon as another node stopped.
func (k *peerClocks) compareClocks(voters []rt.NodeID, self rt.NodeID, now time.Duration, own hlc.Stamp) (
	offset, correction time.Duration, reached hlc.Stamp) {
	var walls []time.Duration
	var stamps []hlc.Stamp
	for _, id := range voters {
		r, ok := k.readings[id]
		if id == self {
			r, ok = clockReading{at: now, stamp: own}, true
		}
		if !ok {
			continue
		}
		stamps = append(stamps, r.stamp)
		if now-r.at <= readingMaxAge {
			walls = append(walls, r.ahead)
		}
	}
	majority := len(voters)/2 + 1
	slices.Sort(walls)
	slices.Sort(stamps)
	votes := slices.Clone(walls)
	if len(walls) < len(voters) && slices.Contains(voters, self) {
		votes[slices.Index(votes, 0)] = k.correction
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
	return -(walls[(len(walls)-1)/2] + walls[len(walls)/2]) / 2, correction, reached
}

// ClockOffset returns how far this node's wall clock is ahead of the median of the members' clocks, negative
// if it is behind. It is zero before the first comparison.
func (c *Cluster) ClockOffset() time.Duration {
	c.lock.Lock()
	defer c.lock.Unlock()
	return c.clocks.offset
}
