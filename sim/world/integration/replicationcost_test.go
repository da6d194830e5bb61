package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"granary/core/store/bucket"
	"granary/sim/testtier"
	"granary/sim/world"
)

// Replicating a deletion does not examine every version of the key, wherever the deleted version lies.
func TestReplicatedDeletionSkipsOtherVersions(t *testing.T) {
	// The long tier has several pages of versions and of changes.
	n := testtier.Repetitions(120, 3200)
	w, c := withBucket(t, singleNode())
	key, err := w.MakeBucket("there")
	c.ok(errors.Join(err, w.SetVersioning("photos", bucket.Versioned), w.SetVersioning("there", bucket.Versioned)))
	heads, status := 0, 0
	e := &externalStore{
		w:   w,
		key: key,
		fails: func(r *http.Request) (int, bool) {
			if r.Method == "HEAD" {
				heads++
			}
			return status, false
		},
	}
	w.Outside["s3.example.org"] = e
	var ids []string
	for i := range n {
		method, body := "PUT", []byte(fmt.Sprint(i))
		if i%10 == 5 {
			method, body = "DELETE", nil
		}
		ids = append(ids, c.do(method, "/photos/a", body).Header().Get("X-Amz-Version-Id"))
	}
	c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetReplication(ctx, b, e.target())
	}))
	e.settle(t)

	expectCost := func(what string, limit int, ids ...string) {
		t.Helper()
		heads, status = 0, http.StatusServiceUnavailable // so that the changes accumulate
		for _, id := range ids {
			c.expect(204, "DELETE", "/photos/a?versionId="+id, nil)
		}
		status = 0
		e.settle(t)
		t.Logf("%s: %d HEAD requests", what, heads)
		if heads > limit {
			t.Errorf("%s: want at most %d", what, limit)
		}
		if got, want := w.describeObjects(t, "there"), w.describeObjects(t, "photos"); !slices.Equal(got, want) {
			t.Fatalf("%s: the destination has %q, want %q", what, got, want)
		}
	}
	expectCost("the oldest version", 25, ids[0])
	expectCost("a recent delete marker", 25, ids[n-15])
	expectCost("an old version and an old delete marker", 40, ids[1], ids[5])
	expectCost("most versions, oldest first", n*3/4+25, ids[10:n*3/4]...)
}

// target returns the replication target for the store's bucket, with deletions.
func (e *externalStore) target() *bucket.ReplicationTarget {
	return &bucket.ReplicationTarget{
		Endpoint:  "http://s3.example.org",
		Bucket:    "there",
		Region:    world.Region,
		Key:       string(e.key.ID),
		Secret:    e.key.Secret,
		Deletions: true,
	}
}
