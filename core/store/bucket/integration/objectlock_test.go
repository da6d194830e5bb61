package integration

import (
	"context"
	"fmt"
	"testing"
	"time"

	"granary/core/store/bucket"
)

// A bucket with object lock has versioning enabled, wherever the change of the versioning state is
// interrupted.
func TestObjectLockRequiresVersioning(t *testing.T) {
	w := newTestCluster(t, 14)
	locked := 0
	for after := time.Duration(0); after < 200*time.Millisecond; after += 5 * time.Millisecond {
		b, err := w.create(0, fmt.Sprintf("vault-%d", after.Milliseconds()), "me")
		if err != nil {
			t.Fatal(err)
		}
		w.run(time.Second)
		env, enabled := w.Machines[0].Env, false
		_ = w.on(0, func(ctx context.Context, s *bucket.Store) error {
			ctx, cancel := env.WithTimeout(ctx, after)
			defer cancel()
			err := s.SetVersioning(ctx, b, bucket.Versioned)
			enabled = err == nil
			return err
		})
		err = w.on(1, func(ctx context.Context, s *bucket.Store) error {
			return s.SetObjectLock(ctx, b, bucket.ObjectLock{})
		})
		now, failed := w.find(1, b.Name)
		if failed != nil {
			t.Fatal(failed)
		}
		if err == nil && !enabled {
			locked++
		}
		if (now.ObjectLock != nil) != (err == nil) || (err == nil && now.Versioning != bucket.Versioned) {
			t.Errorf("after %v: %v, %+v, %v", after, err, now.ObjectLock, now.Versioning)
		}
	}
	if locked == 0 {
		t.Error("no change was interrupted after it was decided")
	}
}
