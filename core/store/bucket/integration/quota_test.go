package integration

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// Every node sees the quotas of buckets and keys. A key's quota survives rotation and covers the buckets that
// the key owns.
func TestQuota(t *testing.T) {
	w := newTestCluster(t, 13)
	var key identity.Key
	if err := w.on(0, func(ctx context.Context, s *bucket.Store) (err error) {
		key, err = s.Identities().CreateKey(ctx, "anna", true)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	photos, err := w.create(0, "photos", key.ID)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.create(0, "others", "you"); err != nil {
		t.Fatal(err)
	}
	want := bucket.Quota{Bytes: 5, Objects: 6}
	setBytes := func(bytes int64) func(context.Context, *bucket.Store) error {
		return func(ctx context.Context, s *bucket.Store) error {
			_, err := s.SetQuota(ctx, photos, func(q *bucket.Quota) { q.Bytes = bytes })
			return err
		}
	}
	if err := w.on(0, setBytes(want.Bytes)); err != nil {
		t.Fatal(err)
	}
	if err := w.on(0, setBytes(-1)); !errors.Is(err, bucket.ErrInvalidQuota) {
		t.Errorf("a negative quota: %v", err)
	}
	err = w.on(1, func(ctx context.Context, s *bucket.Store) error {
		got, err := s.SetQuota(ctx, photos, func(q *bucket.Quota) { q.Objects = want.Objects })
		if err != nil || got != want {
			t.Errorf("after two changes: %+v, %v, want %+v", got, err, want)
		}
		if _, err := s.SetKeyQuota(ctx, "GKX", 1); !errors.Is(err, identity.ErrNoSuchKey) {
			t.Errorf("no such key: %v", err)
		}
		if _, err = s.SetKeyQuota(ctx, key.ID, 7); err == nil {
			_, err = s.Identities().RotateKey(ctx, key.ID, 0)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	w.run(time.Second)
	for i := range 3 {
		err := w.on(i, func(ctx context.Context, s *bucket.Store) error {
			b, err := s.ByName(ctx, "photos")
			if b.Quota != want {
				t.Errorf("node %d: %+v, want %+v", i, b.Quota, want)
			}
			q, owned, failed := s.KeyQuota(key.ID)
			if q != (bucket.Quota{Bytes: 7}) || !slices.Equal(owned, []bucket.BucketID{photos.ID}) {
				t.Errorf("node %d: key %+v owns %v", i, q, owned)
			}
			return errors.Join(err, failed)
		})
		if err != nil {
			t.Error(err)
		}
	}
}
