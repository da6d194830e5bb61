package membership

import (
	"context"
	"slices"
	"time"

	"granary/core/cluster/membership/internal/timekeeping"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
)

// ClockWarn is the offset between this node's wall clock and the cluster median above which the node logs a warning.
const ClockWarn = timekeeping.ClockWarn

// Clocks compares this node's clocks with those of its peers, and persists its dates and its compliance clock. It is
// safe for concurrent use.
type Clocks struct {
	*localNode

	timekeeper *timekeeping.Keeper // its state is guarded by docs.lock
}

func newClocks(n *localNode) *Clocks {
	keeper := timekeeping.New(timekeeping.Config{
		Env:      n.env,
		Clock:    n.clock,
		Lock:     n.docs.lock,
		Voters:   func() layout.QuorumSet { return n.docs.doc.votersExcept(rt.NodeID{}) },
		Sources:  func() []rt.NodeID { return n.docs.doc.clockSources(n.env.Self()) },
		IsMember: func(id rt.NodeID) bool { return n.docs.doc.isMember(id) },
		IsAlone:  func() bool { return n.docs.doc.decidesDateAlone(n.env.Self()) },
	})
	return &Clocks{localNode: n, timekeeper: keeper}
}

// clockSources returns the nodes whose clocks a node takes over along with their data: the storage nodes of the
// previous layout during a migration, and the other storage nodes while its store replaces a lost one.
func (d document) clockSources(self rt.NodeID) []rt.NodeID {
	isReplacement := d.progressOf(self).IsReplacement()
	version := d.Layout
	switch {
	case d.Migrating():
		version = d.Before
	case version == nil || !isReplacement:
		return nil
	}
	return slices.DeleteFunc(version.StorageNodes(), func(id rt.NodeID) bool {
		return d.progressOf(id).Lost || (id == self && isReplacement)
	})
}

// onClockReading records the clock readings in a peer's gossip response and adjusts this node's clocks. rtt is the
// round-trip time of the exchange.
func (c *Clocks) onClockReading(peer rt.NodeID, resp *gossipResponse, rtt time.Duration) {
	c.timekeeper.Record(peer, timekeeping.Reading{
		Wall:       time.UnixMilli(resp.Wall).UTC(),
		Stamp:      resp.Stamp,
		Compliance: resp.Compliance,
		RoundTrip:  rtt,
	})
	c.timekeeper.Adjust()
	if resp.Accepted != 0 {
		c.clock.ObservePeer(hlc.Dates{Accepted: resp.Accepted, Confirmed: resp.Confirmed})
	}
}

// decidesDateAlone reports whether a node may serve requests without having heard from any other.
func (d document) decidesDateAlone(self rt.NodeID) bool {
	voters := d.votersExcept(rt.NodeID{})
	return len(d.ID) > 0 && voters.HasReadQuorum(func(id rt.NodeID) bool { return id == self }) &&
		(len(voters.Nodes) == 1 || d.witnessesNeeded(self) == 0)
}

// refreshClockReadings keeps the comparison of clocks current where random gossip would not: on a node without
// peers, and while the local clock is in doubt. An outdated reading could otherwise impose a wrong date for
// timekeeping.ReadingMaxAge after its clock was corrected.
func (c *Clocks) refreshClockReadings(startGossip func(peers []rt.NodeID, full bool)) {
	doc, self := c.docs.current(), c.env.Self()
	if doc.decidesDateAlone(self) {
		c.timekeeper.Adjust()
	}
	corrected := c.clock.Corrected()
	if max(corrected.Sub(c.env.Wall()).Abs(), corrected.Sub(c.clock.Wall().Time()).Abs()) > hlc.SkewMax {
		isOffline := func(id rt.NodeID) bool { return !c.isReachable(id) }
		startGossip(slices.DeleteFunc(doc.votersExcept(self).Nodes, isOffline), false)
	}
}

// stampAfter returns a timestamp for a document update: later than every timestamp in the document, and no
// earlier than the wall clock. The wall clock is ignored until the node has compared it with a peer's.
func (c *Clocks) stampAfter(doc document) hlc.Stamp {
	c.docs.lock.Lock()
	compared := c.timekeeper.HasReadings() || len(c.docs.doc.otherMembers(c.env.Self())) == 0
	c.docs.lock.Unlock()
	next := doc.newestStamp() + 1
	if compared {
		next = max(next, c.clock.Wall())
	}
	return next
}

// ClockOffset returns how far this node's wall clock is ahead of the median of the members' clocks, negative if it is
// behind. It is zero before the first comparison.
func (c *Clocks) ClockOffset() time.Duration { return c.timekeeper.Offset() }

// ComplianceTime returns how long the cluster has been running according to the compliance clock, which ignores wall
// clock changes and times object lock retention.
func (c *Clocks) ComplianceTime() time.Duration { return c.timekeeper.ComplianceTime() }

// RetentionTime returns the compliance clock reading that a majority of the nodes has reached, capped at this node's
// own. It returns zero while too few readings are available.
func (c *Cluster) RetentionTime() time.Duration { return c.clocks.timekeeper.RetentionTime() }

// RetentionEnd converts a date to a compliance clock reading that no node's clock will reach before that date.
//
// Errors: timekeeping.ErrClocks while the wall clocks of a majority are unknown or disagree.
func (c *Cluster) RetentionEnd(date time.Time) (time.Duration, error) {
	return c.clocks.timekeeper.RetentionEnd(date)
}

// PutClocks writes the compliance clock, and the HLC's dates and reached timestamp. The caller must commit w.
func (c *Clocks) PutClocks(w kv.Writer) {
	if c.docs.isInCluster() { // before that, nothing has checked the wall clock
		c.timekeeper.Put(w)
	}
}

// persistComplianceClock calls PutClocks in a commit of its own if the persisted reading is out of date.
func (c *Clocks) persistComplianceClock(ctx context.Context) error {
	if !c.timekeeper.IsStoreDue() || !c.docs.isInCluster() {
		return nil
	}
	return c.uncounted.Update(ctx, func(w kv.Writer) error { c.PutClocks(w); return nil })
}
