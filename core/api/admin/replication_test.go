package admin

import (
	"context"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/internal/service/assignment"
	"granary/core/rt"
	"granary/core/service/replication"
	"granary/core/store/bucket"
)

// fakeCopies puts where a bucket is copied to into the fake buckets.
type fakeCopies struct{ w *world }

func (f fakeCopies) SetDestination(_ context.Context, b bucket.Bucket, to *bucket.ReplicationTarget) error {
	for i := range f.w.buckets.buckets {
		if f.w.buckets.buckets[i].Name == b.Name {
			f.w.buckets.buckets[i].Replication = to
		}
	}
	return nil
}

func (f fakeCopies) Status(context.Context, bucket.BucketID) (replication.Status, error) {
	return replication.Status{Backlog: 2, Since: epoch.UnixMilli() - 9000, Failed: 1, Unsupported: []string{"tags"},
		Pending: []replication.PendingKey{{Key: "k", Since: epoch.UnixMilli(), Error: "refused"}}}, nil
}

func (fakeCopies) Lags(context.Context, []rt.NodeID) []assignment.Lag { return nil }

// TestReplicationHidesSecret checks that no response contains the secret of the replication target.
func TestReplicationHidesSecret(t *testing.T) {
	w := newWorld()
	w.reconfigure(func(c *Config) { c.Replicator = fakeCopies{w} })
	const path = "/v1/buckets/photos/replication"
	var to bucketapi.ReplicationTarget
	text := w.must(t, "PUT", path, `{"endpoint":"https://a","bucket":"b","key":"GKX","secret":"hush"}`, &to)
	text += w.must(t, "GET", path, "", &to) + w.must(t, "GET", "/v1/buckets/photos", "", nil)
	want := bucketapi.ReplicationTarget{Endpoint: "https://a", Bucket: "b", Key: "GKX",
		State: &bucketapi.ReplicationStatus{Pending: 2, Lag: 9,
			Failed: 1, PendingKeys: []bucketapi.PendingKey{{Key: "k", Since: epoch, Error: "refused"}},
			Unsupported: []string{"tags"}}}
	if !reflect.DeepEqual(to, want) {
		t.Errorf("%+v, want %+v", to, want)
	}
	if strings.Contains(text, "hush") {
		t.Errorf("the secret is told: %s", text)
	}
	w.must(t, "DELETE", path, "", nil)
	if text := w.must(t, "GET", path, "", nil); strings.Contains(text, "endpoint") {
		t.Errorf("after the end: %s", text)
	}
}

// stalledCopies is a replication whose errors name an object.
type stalledCopies struct{ fakeCopies }

func (stalledCopies) Status(context.Context, bucket.BucketID) (replication.Status, error) {
	const failure = `PUT "salaries.pdf": status 500`
	return replication.Status{Backlog: 1, Error: failure,
		Pending: []replication.PendingKey{{Key: "salaries.pdf", Error: failure}}}, nil
}

// TestReplicationStatusHidesKeys checks that the read scope sees the replication backlog but no object keys.
func TestReplicationStatusHidesKeys(t *testing.T) {
	w := newWorld()
	w.reconfigure(func(c *Config) { c.Replicator = stalledCopies{fakeCopies{w}} })
	const path = "/v1/buckets/photos/replication"
	w.must(t, "PUT", path, `{"endpoint":"https://a","bucket":"b","key":"GKX","secret":"hush"}`, nil)
	for scope, sees := range map[string]bool{"read": false, "keys": true} {
		var token accessapi.Token
		w.must(t, "POST", "/v1/tokens", `{"name":"`+scope+`","scope":"`+scope+`"}`, &token)
		r, rec := httptest.NewRequest("GET", path, nil), httptest.NewRecorder()
		r.Header.Set("Authorization", "Bearer "+token.Secret)
		w.api.WithTokenAuth().ServeHTTP(rec, r)
		if text := rec.Body.String(); !strings.Contains(text, `"pending":1`) ||
			!strings.Contains(text, `"error"`) || strings.Contains(text, "salaries") != sees {
			t.Errorf("scope %s: %s", scope, text)
		}
	}
}

// TestReplicationWithoutReplicator checks that a node without a Replicator rejects changes to replication.
func TestReplicationWithoutReplicator(t *testing.T) {
	w := newWorld()
	for method, body := range map[string]string{"PUT": `{"endpoint":"https://a","bucket":"b"}`, "DELETE": ""} {
		_, text := w.do(t, method, "/v1/buckets/photos/replication", body, nil)
		if !strings.Contains(text, "does not replicate buckets") {
			t.Errorf("%s: got %s, want an error that replication is unavailable", method, text)
		}
	}
}
