package integration

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/lib/codec"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/sim/sched"
)

func (tc *testCluster) expectPlace(i int, name string, owner identity.KeyID, size int64, want error) (b bucket.Bucket) {
	tc.t.Helper()
	if err := tc.on(i, func(ctx context.Context, s *bucket.Store) (err error) {
		b, err = s.CreatePlace(ctx, name, owner, size)
		return err
	}); !errors.Is(err, want) {
		tc.t.Fatalf("place %s of %s: got %v, want %v", name, owner, err, want)
	}
	return b
}

func createAnna(ctx context.Context, s *bucket.Store) error {
	_, err := s.Identities().CreateIdentity(ctx, identity.Key{ID: anna, ReuseName: true})
	return err
}

func TestPlaceAllowsOnlyFiles(t *testing.T) {
	o := newIdentityFixture(t, "")
	for _, owner := range []identity.KeyID{anna, staff} {
		b := o.expectPlace(0, owner.Name(), owner, 0, nil)
		if b.Quota.Bytes != 100e9 || b.HonorsPublicACLs() {
			t.Errorf("got %+v, want the default quota and no ACLs", b)
		}
		for action, want := range map[policy.Action]bool{
			"s3:PutObject":                  true,
			"s3:ListBucket":                 true,
			"s3:DeleteObjectVersion":        false,
			"s3:DeleteBucket":               false,
			"s3:PutBucketPolicy":            false,
			"s3:PutBucketWebsite":           false,
			"s3:PutBucketOwnershipControls": false,
			"s3:PutBucketPublicAccessBlock": false,
		} {
			r := policy.Request{Action: action}
			if d := o.decide(permanent(o.key), b, r); d.Allowed != want || b.Decide(callerOf("user/ben"), r).Allowed {
				t.Errorf("%s in the place of %s: %+v; want %v for anna, and no access for ben", action, owner, d, want)
			}
		}
	}
	o.expectPlace(1, "anna", anna, 7, nil)
	if b := o.expectPlace(2, "anna", anna, 0, nil); b.Quota.Bytes != 7 {
		t.Errorf("a repetition changed the quota to %d", b.Quota.Bytes)
	}
	if q, owned, err := o.Machines[2].Node.Buckets().KeyQuota(anna); q.Bytes != 100e9 || len(owned) > 0 {
		t.Errorf("quota of a user who has signed in: %v for %v, %v; want the default for no bucket", q, owned, err)
	}
}

func TestPlaceNeverTakesOverABucket(t *testing.T) {
	o := newIdentityFixture(t, "")
	if _, err := o.create(0, "own", anna); err != nil {
		t.Fatal(err)
	}
	o.expectPlace(0, "anna", anna, 0, nil)
	o.expectPlace(1, "home", anna, 0, bucket.ErrBucketExists)
	o.expectPlace(1, "own", anna, 0, bucket.ErrBucketExists)
	o.expectPlace(1, "anna", staff, 0, bucket.ErrBucketExists)
	o.expectPlace(1, "ben", "user/ben", 0, identity.ErrNoSuchKey)
	o.expectPlace(1, "key", o.key.ID, 0, bucket.ErrInvalidPlace)
	o.expectPlace(1, "negative", anna, -1, bucket.ErrInvalidPlace)
}

// A new user with the same name gets nothing, even if an interrupted deletion has left the grant behind.
func TestPlaceIsNotInherited(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("identity: a namesake inherits grants") {
		w := newTestCluster(t, 0, mutant)
		w.must(0, createAnna)
		w.expectPlace(0, "anna", anna, 0, nil)
		w.must(0, func(ctx context.Context, s *bucket.Store) error {
			errDelete := s.Identities().DeleteKey(ctx, anna)
			_, err := s.ChangeGrant(ctx, "anna", anna, func(g *bucket.Grant) { g.Read = true })
			return errors.Join(errDelete, err)
		})
		w.run(time.Second)
		w.must(1, createAnna)
		w.expectPlace(2, "anna", anna, 0, bucket.ErrBucketExists)
		if b, err := w.find(2, "anna"); err != nil || (len(b.Grants) == 0) != (mutant == "") {
			t.Errorf("with mutant %q, the grants are %+v, %v", mutant, b.Grants, err)
		}
	}
}

// TestInterruptedPlaceCreation cuts off the coordinator at successive moments. No node may see the place without its
// quota or trash, or with the owner permission, and a repetition at another node must succeed.
func TestInterruptedPlaceCreation(t *testing.T) {
	w := newTestCluster(t, 1)
	w.must(0, createAnna)
	for step := range 6 {
		name, m := fmt.Sprint("place-", step), w.Machines[0]
		countCopies := func() (copies int) {
			for _, m := range w.Machines {
				all, _ := m.Node.Buckets().LocalBuckets()
				for _, b := range all {
					if g, _ := b.Grant(anna); b.Quota.Bytes != 5 || g.Owner || !g.Write || !b.Trash ||
						b.Versioning != bucket.Versioned {
						t.Fatalf("%s sees %+v", m.Name, b)
					}
					copies++
				}
			}
			return copies
		}
		m.Env.Go("test", func() { m.Node.Buckets().CreatePlace(m.Env.Background(), name, anna, 5) })
		for tick := range 10 {
			if tick == step {
				w.isolate(0)
			}
			w.run(11 * time.Millisecond)
			countCopies()
		}
		w.expectPlace(1, name, anna, 5, nil)
		w.Net.Model().ClearFaults()
		w.run(20 * time.Second)
		if got, want := countCopies(), 3*(step+1); got != want {
			t.Fatalf("the nodes have %d copies of places, want %d", got, want)
		}
	}
}

func TestPlaceBackup(t *testing.T) {
	w := newTestCluster(t, 0)
	w.must(0, createAnna)
	w.must(0, func(ctx context.Context, s *bucket.Store) error { return s.Cluster().SetDefaultQuota(ctx, 9) })
	w.expectPlace(0, "anna", anna, 0, nil)
	var saved []bucket.BackupEntry
	w.must(0, func(ctx context.Context, s *bucket.Store) (err error) {
		saved, err = s.BackupConfig(ctx)
		return err
	})

	newTestCluster(t, 2).must(0, func(ctx context.Context, s *bucket.Store) error {
		for _, entry := range saved {
			if _, err := s.RestoreEntry(ctx, entry); err != nil {
				return err
			}
		}
		places, _ := s.Places(anna)
		size, _ := s.Cluster().DefaultQuota()
		user, _ := s.Identities().Key(ctx, anna)
		if len(places) != 1 || places[0].Quota.Bytes != 9 || !places[0].Trash || size != 9 || user.QuotaBytes != 0 {
			t.Errorf("restored the places %+v, the default %d and the user's quota %d", places, size, user.QuotaBytes)
		}
		_, err := s.RestoreEntry(ctx, bucket.BackupEntry{Setting: "other/file", Row: saved[0].Row})
		if !errors.Is(err, codec.ErrUnsupported) {
			t.Errorf("restoring an unknown setting: %v", err)
		}
		return nil
	})
}
