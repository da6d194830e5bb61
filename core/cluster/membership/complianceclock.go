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
	"granary/core/rt"
)

// complianceEvery is how often the reading of the compliance clock is stored.
const complianceEvery = time.Minute

// keyCompliance is the key of the reading, 8 bytes, and of hlc.Clock.Reached, 8 bytes.
var keyCompliance = []byte("\x01cluster/compliance")

// complianceClock counts how long the cluster has run. It advances with the monotonic clock alone, so no
// change of a wall clock moves it. It may be late, and never early.
type complianceClock struct {
	ahead  time.Duration // of this process's monotonic clock; negative if it is behind
	stored time.Duration // the last reading in the store
}

// load reads what storeCompliance wrote. reached is for the clock: a restart of all nodes must not make those
// behind that once were far ahead.
func (k *complianceClock) load(r kv.Reader, now time.Duration) (reached hlc.Stamp) {
	if raw := r.Get(keyCompliance); len(raw) == 16 {
		k.stored = time.Duration(binary.BigEndian.Uint64(raw))
		reached = hlc.Stamp(binary.BigEndian.Uint64(raw[8:]))
	}
	k.ahead = rt.AddDurations(k.stored, -now)
	return reached
}

// ComplianceTime returns the reading of the compliance clock. After a start it stands where it was stored
// last, until a majority of the members has told a later reading.
func (c *Cluster) ComplianceTime() time.Duration {
	now := c.env.Now()
	c.lock.Lock()
	defer c.lock.Unlock()
	return rt.AddDurations(now, c.compliance.ahead)
}

// ErrClocks means that nobody can tell how long it is until a date.
var ErrClocks = errors.New("the clocks of most nodes do not agree, or are not known yet")

const (
	// complianceSpread is how far one compliance clock may be ahead of most others. Each start loses
	// complianceEvery at most.
	complianceSpread = time.Hour
	// retentionAge is how long the readings of a peer's clocks count for retentions.
	retentionAge = 10 * time.Minute
)

// RetentionTime returns the reading of the compliance clock that a majority of the nodes has reached, at most
// this node's own. So no retention ends early because the monotonic clock of one machine has jumped. It is
// zero while too few readings are known.
func (c *Cluster) RetentionTime() time.Duration {
	now := c.env.Now()
	c.lock.Lock()
	defer c.lock.Unlock()
	voters, fresh := c.retentionReadings(now, time.Time{})
	var readings []time.Duration
	for _, r := range fresh {
		readings = append(readings, r.compliance)
	}
	reached, ok := reachedBy(len(voters), readings)
	if !ok {
		return 0
	}
	return rt.AddDurations(now, min(reached, c.compliance.ahead))
}

// RetentionEnd returns the reading that no compliance clock has before a date. The present date comes from a
// majority of the wall clocks. The reading saturates for dates that are about 292 years away.
//
// Errors: ErrClocks while too few clocks are known, or while they disagree by more than hlc.SkewMax.
func (c *Cluster) RetentionEnd(date time.Time) (time.Duration, error) {
	now, wall := c.env.Now(), c.env.Wall()
	c.lock.Lock()
	defer c.lock.Unlock()
	voters, fresh := c.retentionReadings(now, wall)
	var dates []time.Time // when our monotonic clock was zero
	latest := c.compliance.ahead
	for _, r := range fresh {
		dates = append(dates, r.date)
		if r.compliance <= rt.AddDurations(c.compliance.ahead, complianceSpread) {
			latest = max(latest, r.compliance)
		}
	}
	slices.SortFunc(dates, time.Time.Compare)
	majority := len(voters)/2 + 1
	if len(dates) < majority {
		return 0, fmt.Errorf("%w: those of %d nodes are known, of %d it needs %d", ErrClocks, len(dates),
			len(voters), majority)
	}
	first, last := dates[len(dates)-majority], dates[majority-1]
	if d := last.Sub(first); d > hlc.SkewMax {
		return 0, fmt.Errorf("%w: they differ by %v: set them", ErrClocks, d)
	}
	return rt.AddDurations(latest, date.Sub(first)), nil
}

// retentionReadings returns the voters, and the clocks of those that are known, ours included. The caller
// holds c.lock.
func (c *Cluster) retentionReadings(now time.Duration, wall time.Time) (voters []rt.NodeID,
	fresh []clockReading) {
	voters = c.doc.judges(rt.NodeID{}).Nodes
	for _, id := range voters {
		r, ok := c.clocks.readings[id]
		if id == c.env.Self() {
			r, ok = clockReading{at: now, date: wall.Add(-now), compliance: c.compliance.ahead}, true
		}
		if ok && now-r.at <= retentionAge {
			fresh = append(fresh, r)
		}
	}
	return voters, fresh
}

// reachedBy returns the reading that a majority of so many nodes has reached; ok is false if too few readings
// are known.
func reachedBy(nodes int, readings []time.Duration) (reading time.Duration, ok bool) {
	majority := nodes/2 + 1
	if len(readings) < majority {
		return 0, false
	}
	slices.Sort(readings)
	return readings[len(readings)-majority], true
}

// adoptCompliance moves the compliance clock to the reading that a majority of the voters has reached. The
// caller holds c.lock.
func (c *Cluster) adoptCompliance(voters []rt.NodeID) {
	var readings []time.Duration
	for _, id := range voters {
		if id == c.env.Self() {
			readings = append(readings, c.compliance.ahead)
		} else if r, ok := c.clocks.readings[id]; ok {
			readings = append(readings, r.compliance)
		}
	}
	if reached, ok := reachedBy(len(voters), readings); ok {
		c.compliance.ahead = max(c.compliance.ahead, reached)
	}
}

// storeCompliance stores the reading of the compliance clock, and what the clock of stamps has reached, every
// complianceEvery.
func (c *Cluster) storeCompliance(ctx context.Context) error {
	now := c.ComplianceTime()
	c.lock.Lock()
	due := now >= rt.AddDurations(c.compliance.stored, complianceEvery)
	c.lock.Unlock()
	if !due {
		return nil
	}
	err := c.incarnations.kept.Update(ctx, func(w kv.Writer) error {
		raw := binary.BigEndian.AppendUint64(nil, uint64(now))
		w.Put(keyCompliance, binary.BigEndian.AppendUint64(raw, uint64(c.clock.Reached())))
		return nil
	})
	if err == nil {
		c.lock.Lock()
		c.compliance.stored = now
		c.lock.Unlock()
	}
	return err
}
