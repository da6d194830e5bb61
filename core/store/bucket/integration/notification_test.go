package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/store/bucket"
)

// notificationFixture is a cluster with a bucket whose notifications are being configured.
type notificationFixture struct {
	*testCluster
	t      *testing.T
	photos bucket.Bucket
}

func newNotificationFixture(t *testing.T, seed uint64) notificationFixture {
	w := newTestCluster(t, seed)
	photos, err := w.create(0, "photos", "me")
	if err != nil {
		t.Fatal(err)
	}
	return notificationFixture{w, t, photos}
}

func (f notificationFixture) setPrivate(n bucket.NotificationRule,
	newSecret bool) (got bucket.NotificationRule, err error) {
	err = f.on(0, func(ctx context.Context, s *bucket.Store) (err error) {
		got, err = s.SetPrivateWebhook(ctx, f.photos, n, newSecret)
		return err
	})
	return got, err
}

func (f notificationFixture) setRules(webhooks ...string) error {
	var rules []bucket.NotificationRule
	for _, name := range webhooks {
		rules = append(rules, bucket.NotificationRule{Webhook: name, Events: []string{"*"}})
	}
	return f.on(0, func(ctx context.Context, s *bucket.Store) error {
		return s.SetNotificationRules(ctx, f.photos, rules)
	})
}

func (f notificationFixture) remove(destination string) error {
	return f.on(0, func(ctx context.Context, s *bucket.Store) error {
		return s.RemoveNotifications(ctx, f.photos, destination)
	})
}

// expect checks the destinations that another node sees, and that exactly their feeds are enabled.
func (f notificationFixture) expect(err error, want string) bucket.Bucket {
	f.t.Helper()
	f.run(time.Second)
	b, findErr := f.find(1, "photos")
	enabled, feedErr := f.Machines[1].Node.Buckets().ConsumersOf(b.ID)
	if err = errors.Join(err, findErr, feedErr); err != nil {
		f.t.Fatal(err)
	}
	if got := fmt.Sprint(b.PrivateWebhooks, b.NotificationRules); got != want || enabled != b.NotificationFeeds() {
		f.t.Errorf("destinations %s, want %s; enabled feeds %b, want %b", got, want, enabled, b.NotificationFeeds())
	}
	return b
}

// TestSeveralWebhooks checks that private webhooks and the S3 configuration never replace each other, and that each
// destination has a feed of its own.
func TestSeveralWebhooks(t *testing.T) {
	w := newNotificationFixture(t, 17)
	a, err := w.setPrivate(bucket.NotificationRule{URL: "https://a/"}, false)
	w.expect(err, "[https://a/] []")
	if len(a.Secret) < 20 || strings.Contains(fmt.Sprintf("%+v %#v", a, a), a.Secret) ||
		!a.Matches(bucket.EventExpired, "k") || a.Matches(bucket.EventTagging, "k") {
		t.Errorf("a secret of %d bytes, events %q", len(a.Secret), a.Events)
	}
	b, err := w.setPrivate(bucket.NotificationRule{URL: "https://b/"}, false)
	before := w.expect(errors.Join(err, w.setRules("x", "y", "x")), "[https://a/ https://b/] [x y x]")
	if n := len(before.NotificationFeeds().Split()); n != 4 || b.Secret == a.Secret {
		t.Errorf("%d feeds for 4 destinations; equal secrets: %v", n, b.Secret == a.Secret)
	}
	for _, newSecret := range []bool{false, true} {
		got, err := w.setPrivate(bucket.NotificationRule{URL: "https://a/", Prefix: "p"}, newSecret)
		if err != nil || (got.Secret != a.Secret) != newSecret {
			t.Errorf("new secret requested: %v, got: %v; %v", newSecret, got.Secret != a.Secret, err)
		}
	}
	w.expect(w.setRules("y"), "[https://a/ https://b/] [y]")
	after := w.expect(w.setRules("z", "y"), "[https://a/ https://b/] [z y]")
	if z, y := after.NotificationRules[0], after.NotificationRules[1]; z.Feed&before.NotificationFeeds() != 0 ||
		y.Feed != before.NotificationRules[1].Feed || z.ID == "" || z.ID == y.ID {
		t.Errorf("a new destination has feed %b and ID %q, an old one %b and %q", z.Feed, z.ID, y.Feed, y.ID)
	}
	w.expect(errors.Join(w.remove("https://a/"), w.remove("y")), "[https://b/] [z]")
	if err := w.remove("y"); !errors.Is(err, bucket.ErrNoSuchWebhook) {
		t.Errorf("removing a missing webhook: %v", err)
	}
	w.expect(w.remove(""), "[] []")
}

func TestInvalidNotifications(t *testing.T) {
	w := newNotificationFixture(t, 17)
	for _, bad := range []bucket.NotificationRule{{}, {URL: "ftp://a/"},
		{URL: "http://a/", Events: []string{"x"}}, {URL: "http://a/", Events: []string{"ObjectCreated"}},
		{URL: "http://a/", Prefix: strings.Repeat("a", 1025)}} {
		if _, err := w.setPrivate(bad, false); !errors.Is(err, bucket.ErrInvalidNotification) {
			t.Errorf("%v with %q: %v", bad, bad.Events, err)
		}
	}
	if err := w.setRules(strings.Split("abcdefghi", "")...); !errors.Is(err, bucket.ErrInvalidNotification) {
		t.Errorf("nine destinations: %v", err)
	}
	w.expect(nil, "[] []")
}

// TestSharedWebhook checks who may use a shared webhook, and that another URL gets another secret.
func TestSharedWebhook(t *testing.T) {
	w := newTestCluster(t, 19)
	err := w.on(0, func(ctx context.Context, s *bucket.Store) error {
		for _, bad := range []bucket.Webhook{{Name: "a:b", URL: "http://a/"}, {Name: "a"},
			{Name: "a", URL: "http://a/", Buckets: []string{"["}}} {
			if _, err := s.Cluster().SetWebhook(ctx, bad, false); !errors.Is(err, bucket.ErrInvalidNotification) {
				t.Errorf("%v: %v", bad, err)
			}
		}
		first, err1 := s.Cluster().SetWebhook(ctx, bucket.Webhook{Name: "a", URL: "http://a/"}, false)
		same, err2 := s.Cluster().SetWebhook(ctx, bucket.Webhook{Name: "a", URL: "http://a/"}, false)
		moved, err3 := s.Cluster().SetWebhook(ctx,
			bucket.Webhook{Name: "a", URL: "http://b/", Buckets: []string{"app-*"}}, false)
		if first.Secret == "" || same.Secret != first.Secret || moved.Secret == first.Secret {
			t.Error("the secret must change with the URL, and only then")
		}
		return errors.Join(err1, err2, err3)
	})
	err = errors.Join(err, w.on(1, func(ctx context.Context, s *bucket.Store) error {
		if _, err := s.WebhookFor(ctx, "photos", "a"); !errors.Is(err, bucket.ErrNoSuchWebhook) {
			t.Errorf("a bucket that may not use the webhook: %v", err)
		}
		_, allowed := s.WebhookFor(ctx, "app-1", "a")
		deleted := s.Cluster().DeleteWebhook(ctx, "a")
		if _, err := s.WebhookFor(ctx, "app-1", "a"); !errors.Is(err, bucket.ErrNoSuchWebhook) {
			t.Errorf("a deleted webhook: %v", err)
		}
		return errors.Join(allowed, deleted)
	}))
	if err != nil {
		t.Error(err)
	}
}

func TestNotificationMatches(t *testing.T) {
	n := bucket.NotificationRule{
		Webhook: "a",
		Events:  []string{"ObjectCreated:*", "ObjectRemoved:Delete"},
		Prefix:  "in+1%3D/",
		Suffix:  ".jpg",
	}
	for _, c := range []struct {
		event, key string
		want       bool
	}{
		{event: bucket.EventPut, key: "in 1=/a.jpg", want: true},
		{event: bucket.EventDeleted, key: "in+1%3D/a.jpg", want: true},
		{event: bucket.EventMarker, key: "in 1=/a.jpg", want: false},
		{event: bucket.EventExpired, key: "in 1=/a.jpg", want: false},
		{event: bucket.EventPut, key: "a.jpg", want: false},
		{event: bucket.EventPut, key: "in 1=/a.png", want: false},
	} {
		if n.Matches(c.event, c.key) != c.want {
			t.Errorf("%s of %s: %v", c.event, c.key, !c.want)
		}
	}
}

// TestNotificationRace lets one node add a webhook while another removes all. Afterwards, the feed of a configured
// webhook is enabled.
func TestNotificationRace(t *testing.T) {
	w := newNotificationFixture(t, 18)
	seen := map[int]int{}
	for i := range 40 {
		errs := w.runOnNodes([]int{0, 1}, func(ctx context.Context, s *bucket.Store) error {
			if m := w.Machines[i%2]; s == m.Node.Buckets() {
				if err := m.Env.Sleep(ctx, time.Duration(i)*15*time.Millisecond); err != nil {
					return err
				}
				return s.RemoveNotifications(ctx, w.photos, "")
			}
			_, err := s.SetPrivateWebhook(ctx, w.photos, bucket.NotificationRule{URL: "https://a/"}, false)
			return err
		})
		if errors.Join(errs...) != nil { // the register of the name may refuse one of two changes
			continue
		}
		w.run(time.Second)
		b, err := w.find(0, "photos")
		enabled, feedErr := w.Machines[0].Node.Buckets().ConsumersOf(b.ID)
		if err != nil || feedErr != nil || b.NotificationFeeds()&^enabled != 0 {
			t.Fatalf("round %d: feeds %b, enabled %b: %v, %v", i, b.NotificationFeeds(), enabled, err, feedErr)
		}
		seen[len(b.PrivateWebhooks)]++
	}
	if len(seen) < 2 {
		t.Errorf("the same change always wins: %v", seen)
	}
}
