package object

import (
	"context"
	"testing"
	"time"

	"granary/core/store/bucket"
	"granary/core/store/object/model"
)

// TestDistantRetention checks that no wall clock can end a retention whose date is beyond the range of the
// compliance clock.
func TestDistantRetention(t *testing.T) {
	_, a, _ := newLockedBucket(t, 37)
	date := a.Env.Wall().AddDate(1000, 0, 0)
	lock := LockState{Mode: bucket.Compliance, Until: date.UnixMilli()}
	a.must(func(_ context.Context, s *Store) error { return s.retention.setComplianceEnd(&lock) })
	if !lock.IsRetained(model.ClockReading{Wall: date.Add(time.Hour), Compliance: time.Hour}) {
		t.Errorf("the wall clock alone ends %+v", lock)
	}
}
