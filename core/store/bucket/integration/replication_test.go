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

// Every node sees a bucket's replication target, its secret is never printed, and invalid targets are
// rejected.
func TestReplicationTarget(t *testing.T) {
	w := newTestCluster(t, 14)
	photos, err := w.create(0, "photos", "me")
	if err != nil {
		t.Fatal(err)
	}
	good := bucket.ReplicationTarget{
		Endpoint: "https://s3.example.org",
		Bucket:   "backup",
		Key:      "GKX",
		Secret:   "hush",
		Prefix:   "paris/",
	}
	for name, change := range map[string]func(*bucket.ReplicationTarget){
		"no scheme":      func(c *bucket.ReplicationTarget) { c.Endpoint = "s3.example.org" },
		"a query":        func(c *bucket.ReplicationTarget) { c.Endpoint += "/?x=1" },
		"no bucket":      func(c *bucket.ReplicationTarget) { c.Bucket = "" },
		"no secret":      func(c *bucket.ReplicationTarget) { c.Secret = "" },
		"a long prefix":  func(c *bucket.ReplicationTarget) { c.Prefix = strings.Repeat("x", 513) },
		"perhaps itself": func(c *bucket.ReplicationTarget) { c.Bucket = "photos" },
		"":               func(*bucket.ReplicationTarget) {},
	} {
		to, want := good, bucket.ErrInvalidReplication
		if change(&to); name == "" {
			want = nil
		}
		err := w.on(0, func(ctx context.Context, s *bucket.Store) error {
			return s.SetReplication(ctx, photos, &to)
		})
		if !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", name, err, want)
		}
	}
	w.run(time.Second)
	err = w.on(1, func(ctx context.Context, s *bucket.Store) error {
		b, err := s.ByName(ctx, "photos")
		if err != nil || b.Replication == nil || *b.Replication != good {
			t.Errorf("another node has %v, %v", b.Replication, err)
		}
		if text := fmt.Sprintf("%v %+v %#v %+v", b, b, b.Replication, good); strings.Contains(text, "hush") {
			t.Errorf("printed %s", text)
		}
		return s.SetReplication(ctx, b, nil)
	})
	if err != nil {
		t.Fatal(err)
	}
}
