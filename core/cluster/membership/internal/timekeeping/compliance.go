package timekeeping

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/rt"
)

// StoreInterval is how far the compliance clock may advance before it is persisted in a commit of its
// own. It is a little longer than the minute at which the node calls Put, so that such a commit is needed
// only after the clock has caught up with its peers.
const StoreInterval = time.Minute + 5*time.Second

// keyCompliance is the key under which the compliance clock (8 bytes) and the value of hlc.Clock.Reached (8
// bytes) are stored.
var keyCompliance = []byte(keyspace.ComplianceClock)

// complianceClock measures how long the cluster has been running, for object lock retention. It is driven
// only by the monotonic clock, so changing a wall clock does not affect it. It may lag but never runs ahead.
type complianceClock struct {
	offset time.Duration // compliance clock minus this process's monotonic clock
	stored time.Duration // last persisted reading
}

// Load restores the state written by Put. The caller merges reached into the HLC, so that
// restarting all nodes does not set back clocks that were once far ahead.
func (k *Keeper) Load(r kv.Reader) (reached hlc.Stamp) {
	if raw := r.Get(keyCompliance); len(raw) == 16 {
		k.compliance.stored = time.Duration(binary.BigEndian.Uint64(raw))
		reached = hlc.Stamp(binary.BigEndian.Uint64(raw[8:]))
	}
	k.compliance.offset = rt.AddDurations(k.compliance.stored, -k.Env.Now())
	return reached
}

// ComplianceTime returns how long the cluster has been running according to the compliance clock, which
// ignores wall clock changes and times object lock retention. After a restart the clock resumes from its last
// persisted reading, and catches up once a majority of the members reports a later one.
func (k *Keeper) ComplianceTime() time.Duration {
	now := k.Env.Now()
	k.Lock.Lock()
	defer k.Lock.Unlock()
	return rt.AddDurations(now, k.compliance.offset)
}

// ErrClocks indicates that the time remaining until a date cannot be determined reliably from the nodes'
// clocks.
var ErrClocks = errors.New("the clocks of most nodes do not agree, or are not known yet")

const (
	// complianceSpread is how far one node's compliance clock may be ahead of the majority. A clock loses at
	// most StoreInterval per restart.
	complianceSpread = time.Hour
	// RetentionReadingMaxAge is how long a reading of a peer's clocks remains valid for retention decisions.
	RetentionReadingMaxAge = 10 * time.Minute
)

// RetentionTime returns the compliance clock reading that a majority of the nodes has reached, capped at this
// node's own. A jump in one machine's monotonic clock therefore cannot end a retention period early. It
// returns zero while too few readings are available.
func (k *Keeper) RetentionTime() time.Duration {
	now := k.Env.Now()
	k.Lock.Lock()
	defer k.Lock.Unlock()
	voters := k.Voters().Nodes
	fresh := k.retentionReadings(voters, now, time.Time{})
	var readings []time.Duration
	for _, r := range fresh {
		readings = append(readings, r.compliance)
	}
	reached, ok := majorityReading(len(voters), readings)
	if !ok {
		return 0
	}
	return rt.AddDurations(now, min(reached, k.compliance.offset))
}

// RetentionEnd converts a date to a compliance clock reading that no node's clock will reach before that
// date. The current date is taken from a majority of the wall clocks. The result saturates for dates about
// 292 years away.
//
// Errors: ErrClocks while too few clock readings are available, or while they disagree by more than
// hlc.SkewMax, or show a date that this node has not accepted.
func (k *Keeper) RetentionEnd(date time.Time) (time.Duration, error) {
	now := k.Env.Now()
	wall := k.Env.Wall()
	accepted := k.Clock.Wall().Time()
	k.Lock.Lock()
	defer k.Lock.Unlock()
	voters := k.Voters().Nodes
	fresh := k.retentionReadings(voters, now, wall)
	var dates []time.Time // wall clocks at local monotonic time zero
	latest := k.compliance.offset
	for _, r := range fresh {
		dates = append(dates, r.wallAtZero)
		if r.compliance <= rt.AddDurations(k.compliance.offset, complianceSpread) {
			latest = max(latest, r.compliance)
		}
	}

	slices.SortFunc(dates, time.Time.Compare)
	majority := len(voters)/2 + 1
	if len(dates) < majority {
		return 0, fmt.Errorf("%w: have clock readings from %d of %d nodes, need %d", ErrClocks, len(dates),
			len(voters), majority)
	}
	latest = max(latest, highestAdoptableReading(len(voters), fresh))

	first, last := dates[len(dates)-majority], dates[majority-1]
	if d := first.Add(now).Sub(accepted); d.Abs() > hlc.ClientSkewMax {
		return 0, fmt.Errorf("%w: they have jumped by %v", ErrClocks, d)
	}
	if d := last.Sub(first); d > hlc.SkewMax {
		return 0, fmt.Errorf("%w: they differ by %v: synchronize them", ErrClocks, d)
	}
	return rt.AddDurations(latest, date.Sub(first)), nil
}

// highestAdoptableReading returns the compliance clock offset that the voters will adopt if all those without a fresh
// reading turn out to be ahead. A node that has been offline cannot catch up until then, so its own clock may be days
// behind. A majority of the voters must have a reading.
func highestAdoptableReading(voters int, fresh []clockReading) time.Duration {
	readings := slices.Repeat([]time.Duration{math.MaxInt64}, voters)
	for i, r := range fresh {
		readings[i] = r.compliance
	}
	reading, _ := majorityReading(voters, readings)
	return reading
}

// retentionReadings returns the fresh clock readings of the voters, including this node's. The
// caller must hold k.Lock.
func (k *Keeper) retentionReadings(voters []rt.NodeID, now time.Duration, wall time.Time) (fresh []clockReading) {
	for _, id := range voters {
		r, ok := k.clocks.readings[id]
		if id == k.Env.Self() {
			r, ok = clockReading{at: now, wallAtZero: wall.Add(-now), compliance: k.compliance.offset}, true
		}
		if ok && now-r.at <= RetentionReadingMaxAge {
			fresh = append(fresh, r)
		}
	}
	return fresh
}

// majorityReading returns the highest reading that a majority of the given number of nodes has reached. ok is
// false if there are too few readings.
func majorityReading[T cmp.Ordered](nodes int, readings []T) (reading T, ok bool) {
	majority := nodes/2 + 1
	if len(readings) < majority {
		return reading, false
	}
	slices.Sort(readings)
	return readings[len(readings)-majority], true
}

// advanceComplianceClock advances the compliance clock, which measures the cluster's running time for object
// lock retention, to the reading that a majority of the voters has reached. The caller must hold k.Lock.
func (k *Keeper) advanceComplianceClock(voters []rt.NodeID) {
	var readings []time.Duration
	for _, id := range voters {
		if id == k.Env.Self() {
			readings = append(readings, k.compliance.offset)
		} else if r, ok := k.clocks.readings[id]; ok {
			readings = append(readings, r.compliance)
		}
	}
	if reached, ok := majorityReading(len(voters), readings); ok {
		k.compliance.offset = max(k.compliance.offset, reached)
	}
}

// IsStoreDue reports whether the persisted reading of the compliance clock is out of date.
func (k *Keeper) IsStoreDue() bool {
	now := k.ComplianceTime()
	k.Lock.Lock()
	defer k.Lock.Unlock()
	return now >= rt.AddDurations(k.compliance.stored, StoreInterval)
}

// Put writes the compliance clock, and the HLC's dates and reached timestamp. The caller must commit w. The reading
// counts as persisted at once, because a commit that fails also stops the node; see kv.ErrFailed.
func (k *Keeper) Put(w kv.Writer) {
	now := k.ComplianceTime()
	raw := binary.BigEndian.AppendUint64(nil, uint64(now))
	w.Put(keyCompliance, binary.BigEndian.AppendUint64(raw, uint64(k.Clock.Reached())))
	dates, _ := k.Clock.Dates()
	PutDates(w, dates)

	k.Lock.Lock()
	defer k.Lock.Unlock()
	k.compliance.stored = now
}
