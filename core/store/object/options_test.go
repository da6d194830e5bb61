package object

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/store/bucket"
)

// TestDefaultRetention checks that the store applies the bucket's default retention unless the write
// specifies its own.
func TestDefaultRetention(t *testing.T) {
	c := newTestCluster(t, 1, 0)
	c.setVersioning(bucket.Versioned)
	n, b := c.nodes[0], *versionedBucket
	b.ObjectLock = &bucket.ObjectLock{Mode: bucket.Compliance, Days: 1}
	for _, tt := range []struct {
		asked LockState
		want  error // of a deletion that bypasses governance mode
	}{{LockState{}, ErrLocked}, {n.in(bucket.Governance, time.Hour), nil}} {
		var info Info
		n.must(func(ctx context.Context, s *Store) (err error) {
			info, err = putWith(ctx, s, &b, "k", []byte("x"), WriteOptions{Lock: tt.asked})
			return err
		})
		if err := n.deletes("k", info.VersionName, true); !errors.Is(err, tt.want) {
			t.Errorf("deleting a version written with %+v: %v, want %v", tt.asked, err, tt.want)
		}
	}
}

// TestRemoveChecksEachCondition checks that a batch does not ignore the condition of any removal.
func TestRemoveChecksEachCondition(t *testing.T) {
	n := newTestCluster(t, 1, 0).nodes[0]
	n.writes("a", "x")
	n.writes("b", "x")
	mismatch := Condition{ETag: "other"}
	n.must(func(ctx context.Context, s *Store) error {
		done := s.Remove(ctx, plainBucket, []RemoveRequest{{Key: "a"}, {Key: "b", Condition: mismatch},
			{Key: "b", Version: NullVersion, Condition: mismatch}})
		for i, want := range []error{nil, ErrPrecondition, ErrBadVersion} {
			if !errors.Is(done[i].Err, want) {
				t.Errorf("removal %d: %v, want %v", i, done[i].Err, want)
			}
		}
		return nil
	})
	n.absent("a")
	n.wants("b", []byte("x"))
}
