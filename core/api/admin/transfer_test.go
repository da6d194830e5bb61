package admin_test

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"testing"
	"time"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/statusapi"
	"granary/core/store/bucket"
)

const ownerPath = "/v1/buckets/photos/owner"

// The new owner gets the grant, the usage and the name, also in a backup.
func TestTransferBucket(t *testing.T) {
	w := newCluster(t)
	w.write("a")
	w.must("POST", "/v1/keys/import", `{"id":"GKB","name":"b","secret":"the-secret-of-GKB"}`, nil)
	for range 2 {
		var b bucketapi.Bucket
		text := w.must("PUT", ownerPath, `{"owner":"b"}`, &b)
		want := []bucketapi.Grant{{Key: "GKB", KeyName: "b", Read: true, Write: true, Owner: true}}
		if b.Owner != "GKB" || !slices.Equal(b.Grants, want) {
			t.Errorf("got %s", text)
		}
	}

	w.wait(time.Minute)
	w.at = 1
	var report statusapi.UsageReport
	text := w.must("GET", "/v1/usage", "", &report)
	if keys := report.Keys; keys[0].ID != "GKB" || keys[0].Objects != 1 || keys[1].Bytes != 0 {
		t.Errorf("got %s", text)
	}

	w.run(func(ctx context.Context) {
		store := w.Machines[1].Node.Buckets()
		_, byFormer := store.Create(ctx, "photos", "GKA")
		_, byOwner := store.Create(ctx, "photos", "GKB")
		if !errors.Is(byFormer, bucket.ErrBucketExists) || !errors.Is(byOwner, bucket.ErrBucketOwned) {
			t.Errorf("creating the bucket again: %v for the former owner, and %v for the new one", byFormer, byOwner)
		}
		if owned, err := store.Search(bucket.SearchQuery{In: bucket.OwnedBy("GKB")}); len(owned) != 1 {
			t.Errorf("the quota of the new owner covers %d buckets: %v", len(owned), err)
		}

		// A restore into a cluster that has the bucket succeeds only if the owners match.
		entries, err := store.BackupConfig(ctx)
		if err == nil {
			_, err = store.RestoreEntry(ctx, entries[len(entries)-1])
		}
		if err != nil {
			t.Error(err)
		}
	})

	w.must("POST", "/v1/identities", `{"id":"user/anna"}`, nil)
	w.must("POST", "/v1/places", `{"owner":"user/anna","quota_bytes":1000}`, nil)
	for path, body := range map[string]string{"/v1/buckets/anna/owner": `{"owner":"b"}`, ownerPath: `{"owner":"c"}`} {
		if code, text := w.do("PUT", path, body, nil); code == http.StatusOK {
			t.Errorf("%s %s: %s", path, body, text)
		}
	}
}
