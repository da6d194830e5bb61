package integration

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
)

// Multi-step bucket changes time out at each step in turn. Unless the error reports an unknown outcome, the
// bucket must be unchanged.
func TestInterruptedChanges(t *testing.T) {
	type store = *bucket.Store
	w := newTestCluster(t, 16)
	for name, change := range map[string]struct {
		apply   func(context.Context, store, bucket.Bucket) error
		visible func(context.Context, store, bucket.Bucket) bool
	}{
		"lock": {
			apply: func(ctx context.Context, s store, b bucket.Bucket) error {
				return s.SetObjectLock(ctx, b, bucket.ObjectLock{})
			},
			visible: func(ctx context.Context, s store, b bucket.Bucket) bool {
				return errors.Is(s.SetVersioning(ctx, b, bucket.Suspended), bucket.ErrVersioningRequired)
			},
		},
		"webhook": {
			apply: func(ctx context.Context, s store, b bucket.Bucket) error {
				_, err := s.SetPrivateWebhook(ctx, b, bucket.NotificationRule{URL: "https://example.com/"}, false)
				return err
			},
			visible: func(ctx context.Context, s store, b bucket.Bucket) bool {
				now, _ := s.ByName(ctx, b.Name)
				return len(now.PrivateWebhooks) > 0
			},
		},
	} {
		interrupted := 0
		for after := 5 * time.Millisecond; after < 130*time.Millisecond; after += 10 * time.Millisecond {
			b, err := w.create(0, fmt.Sprintf("%s-%d", name, after.Milliseconds()), "me")
			if err != nil {
				t.Fatal(err)
			}
			_ = w.on(0, func(ctx context.Context, s store) error {
				if err := s.SetVersioning(ctx, b, bucket.Versioned); err != nil {
					t.Error(err)
				}
				limited, cancel := w.Machines[0].Env.WithTimeout(ctx, after)
				defer cancel()
				err := change.apply(limited, s, b)
				_ = w.Machines[0].Env.Sleep(ctx, time.Second)
				if err == nil || !change.visible(ctx, s, b) {
					return nil
				}
				if interrupted++; !errors.Is(err, quorum.ErrUnknown) {
					t.Errorf("%s after %v: the change is visible, but the error is %v", name, after, err)
				}
				return nil
			})
		}
		if interrupted == 0 {
			t.Errorf("%s: no change was interrupted after its first step", name)
		}
	}
}
