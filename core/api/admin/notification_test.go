package admin

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/bucketapi"
	"granary/core/internal/service/assignment"
	"granary/core/internal/service/notification"
	"granary/core/rt"
	"granary/core/store/bucket"
)

// fakeWebhooks reports a backlog that equals the number of the feed.
type fakeWebhooks struct{ err error }

func (f *fakeWebhooks) Status(_ context.Context, _ bucket.BucketID, feed bucket.ChangeConsumers) (
	notification.DeliveryStatus, error) {
	return notification.DeliveryStatus{Backlog: int64(feed)}, f.err
}

func (f *fakeWebhooks) Lags(context.Context, []rt.NodeID) []assignment.Lag {
	return []assignment.Lag{{Bucket: "photos", Consumer: "webhook x", Age: time.Hour}}
}

func (f *fakeBuckets) Webhooks() ([]bucket.Webhook, error) {
	return []bucket.Webhook{{Name: "x", URL: "https://x/", Secret: "hush"}}, f.err
}

// TestNotificationStatus checks that each webhook has its own status, that no GET reveals a secret, and that
// responses for the read scope have no URL, which may contain a token.
func TestNotificationStatus(t *testing.T) {
	w, hooks := newWorld(), &fakeWebhooks{}
	w.reconfigure(func(c *Config) { c.Webhooks = hooks })
	b := &w.buckets.buckets[0]
	b.PrivateWebhooks = []bucket.NotificationRule{{URL: "https://a/", Secret: "hush", Feed: 1}}
	b.NotificationRules = []bucket.NotificationRule{{ID: "1", Webhook: "x", Feed: 4}, {ID: "2", Webhook: "x", Feed: 4}}
	const path = "/v1/buckets/photos/notifications"
	var n bucketapi.Notifications
	text := w.must(t, "GET", path, "", &n)
	if d := n.Destinations; len(d) != 2 || d[0].URL != "https://a/" || d[0].State.Pending != 1 ||
		d[1].Webhook != "x" || len(d[1].Rules) != 2 || d[1].State.Pending != 4 {
		t.Errorf("got %s", text)
	}
	text += w.must(t, "GET", "/v1/webhooks", "", nil)
	if strings.Contains(text, "hush") || !strings.Contains(text, `"used_by":["photos"]`) {
		t.Errorf("got %s", text)
	}
	text = w.must(t, "GET", "/v1/buckets/photos", "", nil) + w.must(t, "GET", "/v1/status", "", nil)
	if strings.Contains(text, "https://a/") || !strings.Contains(text, "webhook x of bucket photos is 1h0m0s behind") {
		t.Errorf("got %s", text)
	}
	hooks.err = errors.New("no quorum")
	if code, _ := w.do(t, "GET", path, "", nil); code != 500 {
		t.Errorf("status %d although the backlog is unknown", code)
	}
}
