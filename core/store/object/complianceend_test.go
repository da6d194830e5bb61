package object

import (
	"context"
	"math"
	"testing"
	"time"

	"granary/core/store/bucket"
)

// TestOverflowedReading checks that the date alone ends a retention that was stored with an overflowed
// reading of the compliance clock, and that an extension gives it a valid reading.
func TestOverflowedReading(t *testing.T) {
	c, a, b := newLockedBucket(t, 36)
	names := map[Key]string{}
	for _, k := range []Key{"unchanged", "extended"} {
		lock := a.retentionFor(bucket.Compliance, time.Minute)
		names[k] = a.putLocked(k, "data", LockState{})
		lock.ComplianceEnd = math.MaxInt64
		a.must(func(ctx context.Context, s *Store) error {
			return s.changeLock(ctx, testBucket, k, names[k], func(v *version) { v.Lock = lock })
		})
		c.expectLocked("deletion before the date", b.tryDeleteVersion(k, names[k], true))
	}
	c.expectAllowed("extension",
		b.setRetention("extended", names["extended"], b.retentionFor(bucket.Compliance, 2*time.Minute), false))
	c.Run(90 * time.Second)
	c.expectAllowed("deletion after the date", b.tryDeleteVersion("unchanged", names["unchanged"], false))
	for _, n := range c.nodes {
		n.Env.SetWallOffset(50 * time.Second)
	}
	c.expectLocked("deletion after the wall clocks jumped", b.tryDeleteVersion("extended", names["extended"], false))
	c.Run(time.Minute)
	c.expectAllowed("deletion after the later date", b.tryDeleteVersion("extended", names["extended"], false))
}

// TestDistantRetention checks that a date beyond the range of the compliance clock is not mistaken for an
// overflowed reading: no wall clock can end such a retention.
func TestDistantRetention(t *testing.T) {
	_, a, _ := newLockedBucket(t, 37)
	date := a.Env.Wall().AddDate(1000, 0, 0)
	lock := LockState{Mode: bucket.Compliance, Until: date.UnixMilli()}
	a.must(func(_ context.Context, s *Store) error { return s.setComplianceEnd(&lock) })
	if !lock.isRetained(clockReading{wall: date.Add(time.Hour), compliance: time.Hour}) {
		t.Errorf("the wall clock alone ends %+v", lock)
	}
}
