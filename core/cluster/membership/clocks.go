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

// ErrClocks indicates that the time remaining until a date cannot be determined reliably from the nodes' clocks.
var ErrClocks = timekeeping.ErrClocks

// newTimekeeper returns a Keeper that shares the lock of the document.
func (c *Cluster) newTimekeeper() *timekeeping.Keeper {
	return timekeeping.New(timekeeping.Config{
		Env:      c.env,
		Clock:    c.clock,
		Lock:     c.lock,
		Voters:   func() layout.QuorumSet { return c.doc.votersExcept(rt.NodeID{}) },
		Sources:  func() []rt.NodeID { return c.doc.clockSources(c.env.Self()) },
		IsMember: func(id rt.NodeID) bool { return c.doc.isMember(id) },
		IsAlone:  func() bool { return c.doc.decidesDateAlone(c.env.Self()) },
	})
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
func (c *Cluster) onClockReading(peer rt.NodeID, resp *gossipResponse, rtt time.Duration) {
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
func (c *Cluster) refreshClockReadings() {
	doc, self := c.currentDocument(), c.env.Self()
	if doc.decidesDateAlone(self) {
		c.timekeeper.Adjust()
	}
	corrected := c.clock.Corrected()
	if max(corrected.Sub(c.env.Wall()).Abs(), corrected.Sub(c.clock.Wall().Time()).Abs()) > hlc.SkewMax {
		isOffline := func(id rt.NodeID) bool { return !c.isReachable(id) }
		c.startGossip(slices.DeleteFunc(doc.votersExcept(self).Nodes, isOffline), false)
	}
}

// ClockOffset returns how far this node's wall clock is ahead of the median of the members' clocks, negative if it is
// behind. It is zero before the first comparison.
func (c *Cluster) ClockOffset() time.Duration { return c.timekeeper.Offset() }

// ComplianceTime returns how long the cluster has been running according to the compliance clock, which ignores wall
// clock changes and times object lock retention.
func (c *Cluster) ComplianceTime() time.Duration { return c.timekeeper.ComplianceTime() }

// RetentionTime returns the compliance clock reading that a majority of the nodes has reached, capped at this node's
// own. It returns zero while too few readings are available.
func (c *Cluster) RetentionTime() time.Duration { return c.timekeeper.RetentionTime() }

// RetentionEnd converts a date to a compliance clock reading that no node's clock will reach before that date.
//
// Errors: ErrClocks while the wall clocks of a majority are unknown or disagree.
func (c *Cluster) RetentionEnd(date time.Time) (time.Duration, error) {
	return c.timekeeper.RetentionEnd(date)
}

// PutClocks writes the compliance clock, and the HLC's dates and reached timestamp. The caller must commit w.
func (c *Cluster) PutClocks(w kv.Writer) {
	if c.IsInCluster() { // before that, nothing has checked the wall clock
		c.timekeeper.Put(w)
	}
}

// persistComplianceClock calls PutClocks in a commit of its own if the persisted reading is out of date.
func (c *Cluster) persistComplianceClock(ctx context.Context) error {
	if !c.timekeeper.IsStoreDue() || !c.IsInCluster() {
		return nil
	}
	return c.incarnations.uncounted.Update(ctx, func(w kv.Writer) error { c.PutClocks(w); return nil })
}
