package admin

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"

	"granary/core/service/notification"
	"granary/core/store/bucket"
)

// fakeWebhooks has the same state for every bucket.
type fakeWebhooks struct{ err error }

func (f *fakeWebhooks) Status(context.Context, bucket.BucketID) (notification.DeliveryStatus, error) {
	return notification.DeliveryStatus{Backlog: 2, Oldest: epoch, Dropped: 1, Error: "it is away"}, f.err
}

// TestNotification checks that only the response to PUT contains the webhook secret, and that the secret is
// kept unless the URL changes or a new secret is requested.
func TestNotification(t *testing.T) {
	w, hooks := newWorld(), &fakeWebhooks{}
	w.api.Webhooks = hooks
	const path = "/v1/buckets/photos/notification"
	for _, c := range []struct{ in, secret string }{
		{`{"url":"https://a/"}`, "secret 1"},
		{`{"url":"https://a/","prefix":"x"}`, "secret 1"},
		{`{"url":"https://a/","new_secret":true}`, "secret 2"},
		{`{"url":"https://b/","events":["ObjectCreated:*"],"suffix":"x"}`, "secret 3"},
	} {
		var n Notification
		if w.must(t, "PUT", path, c.in, &n); n.Secret != c.secret || n.State != nil {
			t.Errorf("%s: %+v", c.in, n)
		}
	}
	var n Notification
	text := w.must(t, "GET", path, "", &n)
	want := Notification{URL: "https://b/", Events: []string{"ObjectCreated:*"}, Suffix: "x",
		State: &NotificationStatus{2, epoch, 1, "it is away"}}
	if !reflect.DeepEqual(n, want) {
		t.Errorf("%+v, want %+v", n, want)
	}
	if strings.Contains(text, "secret 3") {
		t.Errorf("the secret is told again: %s", text)
	}
	if text := w.must(t, "GET", "/v1/buckets/photos", "", nil); strings.Contains(text, "https://b/") {
		t.Errorf("every reader sees the address, which may have a token: %s", text)
	}
	hooks.err = errors.New("no quorum")
	if code, _ := w.do(t, "GET", path, "", nil); code != 500 {
		t.Errorf("a state that is not known: %d", code)
	}
	w.must(t, "DELETE", path, "", nil)
	n = Notification{}
	if w.must(t, "GET", path, "", &n); n.URL != "" || n.State != nil {
		t.Errorf("%+v", n)
	}
}
