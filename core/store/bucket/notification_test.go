package bucket_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/store/bucket"
)

// Every node sees a bucket's notification configuration, including the signing secret, which is never
// printed.
func TestNotification(t *testing.T) {
	w := newTown(t, 17)
	photos, err := w.create(0, "photos", "me")
	if err != nil {
		t.Fatal(err)
	}
	set := func(next *bucket.NotificationConfig) (got *bucket.NotificationConfig, err error) {
		err = w.on(0, func(ctx context.Context, s *bucket.Store) (err error) {
			got, err = s.SetNotification(ctx, photos, func(*bucket.NotificationConfig) *bucket.NotificationConfig {
				return next
			})
			return err
		})
		return got, err
	}
	for _, bad := range []bucket.NotificationConfig{{}, {URL: "ftp://a/"},
		{URL: "http://a/", Events: []string{"x"}}, {URL: "http://a/", Events: []string{"ObjectCreated"}},
		{URL: "http://a/", Prefix: strings.Repeat("a", 1025)},
		{URL: "http://a/", Events: make([]string, 9)}} {
		if _, err := set(&bad); !errors.Is(err, bucket.ErrInvalidNotification) {
			t.Errorf("%+v: %v", bad, err)
		}
	}
	n, err := set(&bucket.NotificationConfig{URL: "https://a/"})
	if err != nil || len(n.Secret) < 20 || strings.Contains(fmt.Sprintf("%+v %#v", n, *n), n.Secret) {
		t.Fatalf("%+v: %v", n, err)
	}
	if !n.Matches(bucket.EventPut, "a") || !n.Matches(bucket.EventMarker, "") ||
		n.Matches(bucket.EventTagging, "a") {
		t.Errorf("it is about %q", n.Events)
	}
	known := func(want string) {
		t.Helper()
		w.run(time.Second)
		err := w.on(1, func(ctx context.Context, s *bucket.Store) error {
			b, err := s.ByName(ctx, "photos")
			if got := fmt.Sprint(b.Notification); err == nil && got != want {
				t.Errorf("another node knows %s, want %s", got, want)
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
	}
	known("https://a/")
	if _, err := set(nil); err != nil {
		t.Error(err)
	}
	known("<nil>")
}

func TestNotificationMatches(t *testing.T) {
	n := bucket.NotificationConfig{Events: []string{"ObjectCreated:*", "ObjectRemoved:Delete"}, Prefix: "in/",
		Suffix: ".jpg"}
	for _, c := range []struct {
		event, key string
		want       bool
	}{
		{bucket.EventPut, "in/a.jpg", true}, {bucket.EventDeleted, "in/a.jpg", true},
		{bucket.EventMarker, "in/a.jpg", false}, {bucket.EventPut, "a.jpg", false},
		{bucket.EventPut, "in/a.png", false},
	} {
		if n.Matches(c.event, c.key) != c.want {
			t.Errorf("%s of %s: %v", c.event, c.key, !c.want)
		}
	}
}

// One node enables notifications while another disables them. Afterwards, changes are recorded for the
// notifier if and only if a webhook is configured.
func TestNotificationRace(t *testing.T) {
	w := newTown(t, 18)
	photos, err := w.create(0, "photos", "me")
	if err != nil {
		t.Fatal(err)
	}
	seen := map[bool]int{}
	for i := range 40 {
		errs := w.both([]int{0, 1}, func(ctx context.Context, s *bucket.Store) error {
			var next *bucket.NotificationConfig
			if m := w.Machines[i%2]; s == m.Node.Buckets() {
				next = &bucket.NotificationConfig{URL: "https://a/"}
				if err := m.Env.Sleep(ctx, time.Duration(i)*10*time.Millisecond); err != nil {
					return err
				}
			}
			_, err := s.SetNotification(ctx, photos, func(*bucket.NotificationConfig) *bucket.NotificationConfig {
				return next
			})
			return err
		})
		if errors.Join(errs...) != nil { // the register of the name may refuse one of two changes
			continue
		}
		w.run(time.Second)
		b, err := w.find(0, "photos")
		if err == nil {
			err = w.on(0, func(ctx context.Context, s *bucket.Store) error {
				return s.SetConsumers(ctx, photos, func(now bucket.ChangeConsumers) bucket.ChangeConsumers {
					if (now&bucket.Notifier != 0) != (b.Notification != nil) {
						t.Errorf("round %d: webhook %v, consumers %b", i, b.Notification, now)
					}
					return now
				})
			})
		}
		if err != nil {
			t.Fatal(err)
		}
		seen[b.Notification != nil]++
	}
	if len(seen) < 2 {
		t.Errorf("always the same one wins: %v", seen)
	}
}
