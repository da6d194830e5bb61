package admin_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/bucketapi"
	"granary/core/store/bucket"
)

// TestNotificationStatus checks that each webhook has its own status, that no GET reveals a secret, and that
// responses for the read scope have no URL, which may contain a token. Only the private webhook is online.
func TestNotificationStatus(t *testing.T) {
	w := newCluster(t)
	w.Outside["a"] = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	const path = "/v1/buckets/photos/notifications"
	var private, shared struct{ Secret string }
	w.must("PUT", path, `{"url":"https://a/"}`, &private)
	w.must("PUT", "/v1/webhooks/x", `{"url":"https://x/"}`, &shared)
	w.check(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		rule := func(prefix string) bucket.NotificationRule {
			return bucket.NotificationRule{
				ID:      prefix,
				Webhook: "x",
				ARN:     bucket.Webhook{Name: "x"}.ARN(),
				Events:  bucket.DefaultEvents(),
				Prefix:  prefix,
			}
		}
		return s.SetNotificationRules(ctx, b, []bucket.NotificationRule{rule("b"), rule("c")})
	}))
	w.must("PUT", s3Path("/photos/b"), "data", nil)
	w.must("PUT", s3Path("/photos/c"), "data", nil)
	w.wait(6 * time.Minute)

	var n bucketapi.Notifications
	text := w.must("GET", path, "", &n)
	if d := n.Destinations; len(d) != 2 || d[0].URL != "https://a/" || d[0].State.Pending != 0 ||
		d[1].Webhook != "x" || len(d[1].Rules) != 2 || d[1].State.Pending != 2 {
		t.Errorf("got %s", text)
	}
	text += w.must("GET", "/v1/webhooks", "", nil)
	if strings.Contains(text, private.Secret) || strings.Contains(text, shared.Secret) ||
		!strings.Contains(text, `"used_by":["photos"]`) {
		t.Errorf("got %s", text)
	}
	text = w.must("GET", "/v1/buckets/photos", "", nil) + w.must("GET", "/v1/status", "", nil)
	if strings.Contains(text, "https://a/") || !strings.Contains(text, "webhook x of bucket photos is 6m0s behind") {
		t.Errorf("got %s", text)
	}
	w.intercept = func(string) error { return errors.New("no answer") }
	if code, text := w.do("GET", path, "", nil); code < 500 {
		t.Errorf("%d %s, although the backlog is unknown", code, text)
	}
}
