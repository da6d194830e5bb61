package admin

import (
	"context"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"granary/core/service/replication"
	"granary/core/store/bucket"
)

// fakeCopies puts where a bucket is copied to into the fake buckets.
type fakeCopies struct{ w *world }

func (f fakeCopies) Set(_ context.Context, b bucket.Bucket, to *bucket.CopyTo) error {
	for i := range f.w.buckets.buckets {
		if f.w.buckets.buckets[i].Name == b.Name {
			f.w.buckets.buckets[i].CopyTo = to
		}
	}
	return nil
}

func (f fakeCopies) State(context.Context, bucket.BucketID) (replication.State, error) {
	return replication.State{Waiting: 2, Since: epoch.UnixMilli() - 9000, Failed: 1, Lost: []string{"tags"},
		Late: []replication.Late{{Key: "k", Since: epoch.UnixMilli(), Error: "refused"}}}, nil
}

// TestCopy: no answer has the secret of the other store.
func TestCopy(t *testing.T) {
	w := newWorld()
	w.api.Copies = fakeCopies{w}
	const path = "/v1/buckets/photos/copy"
	var to CopyTo
	text := w.must(t, "PUT", path, `{"endpoint":"https://a","bucket":"b","key":"GKX","secret":"hush"}`, &to)
	text += w.must(t, "GET", path, "", &to) + w.must(t, "GET", "/v1/buckets/photos", "", nil)
	want := CopyTo{Endpoint: "https://a", Bucket: "b", Key: "GKX", State: &CopyState{Waiting: 2, Lag: 9,
		Failed: 1, Late: []LateKey{{"k", epoch, "refused"}}, NotKept: []string{"tags"}}}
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

func (stalledCopies) State(context.Context, bucket.BucketID) (replication.State, error) {
	const failure = `PUT "salaries.pdf": status 500`
	return replication.State{Waiting: 1, Error: failure,
		Late: []replication.Late{{Key: "salaries.pdf", Error: failure}}}, nil
}

// TestCopyStateHidesNames: the scope read sees that a replication is behind, but no object names.
func TestCopyStateHidesNames(t *testing.T) {
	w := newWorld()
	w.api.Copies = stalledCopies{fakeCopies{w}}
	const path = "/v1/buckets/photos/copy"
	w.must(t, "PUT", path, `{"endpoint":"https://a","bucket":"b","key":"GKX","secret":"hush"}`, nil)
	for scope, sees := range map[string]bool{"read": false, "keys": true} {
		var token Token
		w.must(t, "POST", "/v1/tokens", `{"name":"`+scope+`","scope":"`+scope+`"}`, &token)
		r, rec := httptest.NewRequest("GET", path, nil), httptest.NewRecorder()
		r.Header.Set("Authorization", "Bearer "+token.Secret)
		w.api.Guarded().ServeHTTP(rec, r)
		if text := rec.Body.String(); !strings.Contains(text, `"waiting":1`) ||
			!strings.Contains(text, `"error"`) || strings.Contains(text, "salaries") != sees {
			t.Errorf("scope %s: %s", scope, text)
		}
	}
}
