package membership

import (
	"slices"
	"time"

	"granary/core/lib/hlc"
	"granary/core/rt"
)

const (
	// ClockWarn is the offset of this node's wall clock from the median at which the node logs a warning.
	ClockWarn = time.Second
	// readingAge is how long the reading of a peer's wall clock counts.
	readingAge = time.Minute
)

// clocks has what peers said of their clocks in their answers to gossip.
type clocks struct {
	readings map[rt.NodeID]clockReading
	offset   time.Duration // of our wall clock from the median
	// correction is what a majority last said that our wall clock needs.
	correction time.Duration
	warned     bool
}

type clockReading struct {
	at    time.Duration // when it was read, on our monotonic clock
	ahead time.Duration // of the peer's wall clock, relative to ours
	stamp hlc.Stamp     // the peer's newest
	// date is the peer's wall clock when our monotonic clock was zero. So no jump of ours changes it.
	date time.Time
	// compliance is how far the peer's compliance clock is ahead of our monotonic clock.
	compliance time.Duration
}

// onClockReading stores a peer's clock reading, and updates this node's clock. took is the round trip of the
// answer that had it.
//
// hlc.Clock.Hear merges the stamps of messages only within hlc.SkewMax, so that one bad clock does not move
// all others. A stamp that a majority of the storage nodes has reached is merged without a limit. So a node
// that is far behind catches up, and so does a new node of a cluster whose clocks were once far ahead. If a
// majority of the wall clocks is more than hlc.SkewMax from this node's, on one side, it corrects its own
// before it makes stamps.
func (c *Cluster) onClockReading(peer rt.NodeID, resp *gossipResponse, took time.Duration) {
	now, wall, own := c.env.Now(), c.env.Wall(), c.clock.Reached()
	peers := time.UnixMilli(resp.Wall).UTC()
	ahead := peers.Add(took / 2).Sub(wall)
	c.lock.Lock()
	c.clocks.readings[peer] = clockReading{now, ahead, resp.Stamp, peers.Add(-now),
		rt.AddDurations(resp.Compliance, -now)}
	for id := range c.clocks.readings { //det:ok the keys are deleted, in any order
		if !c.doc.present(id) {
			delete(c.clocks.readings, id)
		}
	}
	voters := c.doc.judges(rt.NodeID{}).Nodes
	offset, correction, reached := c.clocks.compare(voters, c.env.Self(), now, own)
	c.clocks.offset, c.clocks.correction = offset, correction
	c.adoptCompliance(voters)
	warn := max(offset, -offset) > ClockWarn
	changed := warn != c.clocks.warned
	c.clocks.warned = warn
	c.lock.Unlock()

	c.clock.Merge(reached)
	if max(correction, -correction) > hlc.SkewMax {
		c.clock.Correct(correction)
	} else {
		c.clock.Correct(0)
	}
	c.env.Gauge("clock_offset_seconds", offset.Seconds())
	switch {
	case changed && warn:
		c.env.Warn("this node's clock differs from its peers': set it, for example with NTP", "offset",
			offset,
			"tolerated", hlc.SkewMax)
	case changed:
		c.env.Info("this node's clock agrees with its peers' again", "offset", offset)
	}
}

// compare returns how far our wall clock is ahead of the median of all fresh readings, ours included. A
// majority of the voters agrees that it needs at least the correction, in its direction. reached is the
// newest stamp that a majority is known to have reached.
//
// While a voter is silent, this node votes with its corrected clock. Else one of three would fall back to its
// wrong clock as soon as another one stops.
func (k *clocks) compare(voters []rt.NodeID, self rt.NodeID, now time.Duration, own hlc.Stamp) (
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
		if now-r.at <= readingAge {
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

// ClockOffset returns how far this node's wall clock is ahead of the median of all members' clocks; negative
// if it is behind. It is zero before the first comparison.
func (c *Cluster) ClockOffset() time.Duration {
	c.lock.Lock()
	defer c.lock.Unlock()
	return c.clocks.offset
}
