package membership

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/rt"
)

// complianceStoreInterval is how far the compliance clock may advance before it is persisted in a commit of its
// own. It is a little longer than the minute at which the node calls PutClocks, so that such a commit is needed
// only after the clock has caught up with its peers.
const complianceStoreInterval = time.Minute + 5*time.Second

// keyCompliance is the key under which the compliance clock (8 bytes) and the value of hlc.Clock.Reached (8
// bytes) are stored.
var keyCompliance = []byte(keyspace.ComplianceClock)

// complianceClock measures how long the cluster has been running, for object lock retention. It is driven
// only by the monotonic clock, so changing a wall clock does not affect it. It may lag but never runs ahead.
type complianceClock struct {
	offset time.Duration // compliance clock minus this process's monotonic clock
	stored time.Duration // last persisted reading
}

// load restores the state written by PutClocks. The caller merges reached into the HLC, so that
// restarting all nodes does not set back clocks that were once far ahead.
func (k *complianceClock) load(r kv.Reader, now time.Duration) (reached hlc.Stamp) {
	if raw := r.Get(keyCompliance); len(raw) == 16 {
		k.stored = time.Duration(binary.BigEndian.Uint64(raw))
		reached = hlc.Stamp(binary.BigEndian.Uint64(raw[8:]))
	}
	k.offset = rt.AddDurations(k.stored, -now)
	return reached
}

// ComplianceTime returns how long the cluster has been running according to the compliance clock, which
// ignores wall clock changes and times object lock retention. After a restart the clock resumes from its last
// persisted reading, and catches up once a majority of the members reports a later one.
func (c *Cluster) ComplianceTime() time.Duration {
	now := c.env.Now()
	c.lock.Lock()
	defer c.lock.Unlock()
	return rt.AddDurations(now, c.compliance.offset)
}

// ErrClocks indicates that the time remaining until a date cannot be determined reliably from the nodes'
// clocks.
var ErrClocks = errors.New("the clocks of most nodes do not agree, or are not known yet")

const (
	// complianceSpread is how far one node's compliance clock may be ahead of the majority. A clock loses at
	// most complianceStoreInterval per restart.
	complianceSpread = time.Hour
	// retentionReadingMaxAge is how long a reading of a peer's clocks remains valid for retention decisions.
	retentionReadingMaxAge = 10 * time.Minute
)

// RetentionTime returns the compliance clock reading that a majority of the nodes has reached, capped at this
// node's own. A jump in one machine's monotonic clock therefore cannot end a retention period early. It
// returns zero while too few readings are available.
func (c *Cluster) RetentionTime() time.Duration {
	now := c.env.Now()
	c.lock.Lock()
	defer c.lock.Unlock()
	voters, fresh := c.retentionReadings(now, time.Time{})
	var readings []time.Duration
	for _, r := range fresh {
		readings = append(readings, r.compliance)
	}
	reached, ok := majorityReading(len(voters), readings)
	if !ok {
		return 0
	}
	return rt.AddDurations(now, min(reached, c.compliance.offset))
}

// RetentionEnd converts a date to a compliance clock reading that no node's clock will reach before that
// date. The current date is taken from a majority of the wall clocks. The result saturates for dates about
// 292 years away.
//
// Errors: ErrClocks while too few clock readings are available, or while they disagree by more than
// hlc.SkewMax, or show a date that this node has not accepted.
func (c *Cluster) RetentionEnd(date time.Time) (time.Duration, error) {
	now, wall, accepted := c.env.Now(), c.env.Wall(), c.clock.Wall().Time()
	c.lock.Lock()
	defer c.lock.Unlock()
	voters, fresh := c.retentionReadings(now, wall)
	var dates []time.Time // wall clocks at local monotonic time zero
	latest := c.compliance.offset
	for _, r := range fresh {
		dates = append(dates, r.wallAtZero)
		if r.compliance <= rt.AddDurations(c.compliance.offset, complianceSpread) {
			latest = max(latest, r.compliance)
		}
	}
	slices.SortFunc(dates, time.Time.Compare)
	majority := len(voters)/2 + 1
	if len(dates) < majority {
		return 0, fmt.Errorf("%w: have clock readings from %d of %d nodes, need %d", ErrClocks, len(dates),
			len(voters), majority)
	}
	first, last := dates[len(dates)-majority], dates[majority-1]
	if d := first.Add(now).Sub(accepted); d.Abs() > hlc.ClientSkewMax {
		return 0, fmt.Errorf("%w: they have jumped by %v", ErrClocks, d)
	}
	if d := last.Sub(first); d > hlc.SkewMax {
		return 0, fmt.Errorf("%w: they differ by %v: synchronize them", ErrClocks, d)
	}
	return rt.AddDurations(latest, date.Sub(first)), nil
}

// retentionReadings returns the voters and the fresh clock readings among them, including this node's. The
// caller must hold c.lock.
func (c *Cluster) retentionReadings(now time.Duration, wall time.Time) (voters []rt.NodeID, fresh []clockReading) {
	voters = c.doc.votersExcept(rt.NodeID{}).Nodes
	for _, id := range voters {
		r, ok := c.clocks.readings[id]
		if id == c.env.Self() {
			r, ok = clockReading{at: now, wallAtZero: wall.Add(-now), compliance: c.compliance.offset}, true
		}
		if ok && now-r.at <= retentionReadingMaxAge {
			fresh = append(fresh, r)
		}
	}
	return voters, fresh
}

// majorityReading returns the highest reading that a majority of the given number of nodes has reached. ok is
// false if there are too few readings.
func majorityReading(nodes int, readings []time.Duration) (reading time.Duration, ok bool) {
	majority := nodes/2 + 1
	if len(readings) < majority {
		return 0, false
	}
	slices.Sort(readings)
	return readings[len(readings)-majority], true
}

// advanceComplianceClock advances the compliance clock, which measures the cluster's running time for object
// lock retention, to the reading that a majority of the voters has reached. The caller must hold c.lock.
func (c *Cluster) advanceComplianceClock(voters []rt.NodeID) {
	var readings []time.Duration
	for _, id := range voters {
		if id == c.env.Self() {
			readings = append(readings, c.compliance.offset)
		} else if r, ok := c.clocks.readings[id]; ok {
			readings = append(readings, r.compliance)
		}
	}
	if reached, ok := majorityReading(len(voters), readings); ok {
		c.compliance.offset = max(c.compliance.offset, reached)
	}
}

// persistComplianceClock calls PutClocks in a commit of its own if the persisted reading is out of date.
func (c *Cluster) persistComplianceClock(ctx context.Context) error {
	now := c.ComplianceTime()
	c.lock.Lock()
	due := now >= rt.AddDurations(c.compliance.stored, complianceStoreInterval)
	c.lock.Unlock()
	if !due || !c.IsInCluster() {
		return nil
	}
	return c.incarnations.uncounted.Update(ctx, func(w kv.Writer) error { c.PutClocks(w); return nil })
}

// PutClocks writes the compliance clock, and the HLC's dates and reached timestamp. The caller must commit w.
// The reading counts as persisted at once, because a commit that fails also stops the node; see kv.ErrFailed.
func (c *Cluster) PutClocks(w kv.Writer) {
	if !c.IsInCluster() { // nothing has checked the wall clock yet
		return
	}
	now := c.ComplianceTime()
	raw := binary.BigEndian.AppendUint64(nil, uint64(now))
	w.Put(keyCompliance, binary.BigEndian.AppendUint64(raw, uint64(c.clock.Reached())))
	dates, _ := c.clock.Dates()
	putDates(w, dates)
	c.lock.Lock()
	defer c.lock.Unlock()
	c.compliance.stored = now
}
