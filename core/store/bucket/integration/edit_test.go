package integration

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/sim/sched"
)

// photos returns the bucket of that name, as read from a quorum.
func (tc *testCluster) photos() (b bucket.Bucket) {
	tc.t.Helper()
	tc.must(2, func(ctx context.Context, s *bucket.Store) (err error) {
		b, err = s.ByNameFromQuorum(ctx, "photos")
		return err
	})
	return b
}

// newEditCluster returns a cluster in which anna has a grant on the bucket photos, and a statement in its policy.
func newEditCluster(t *testing.T, mutant string) *testCluster {
	w := newTestCluster(t, 0, mutant)
	if _, err := w.create(0, "photos", "me"); err != nil {
		t.Fatal(err)
	}
	w.must(0, createAnna)
	w.must(0, func(ctx context.Context, s *bucket.Store) error {
		_, err := s.ChangeGrant(ctx, "photos", anna, func(g *bucket.Grant) { g.Read, g.Write = true, true })
		return errors.Join(err, allowPrincipals(ctx, s, `"user/anna"`))
	})
	w.run(time.Second)
	return w
}

// raceWithSlowEdit starts slow at node 0, whose clock is ahead, and calls fast at node 1 once slow has stalled. slow
// must call stall once. The result is the error of slow.
func (tc *testCluster) raceWithSlowEdit(delay time.Duration,
	slow func(ctx context.Context, s *bucket.Store, stall func()) error,
	fast func(context.Context, *bucket.Store) error) (err error) {
	tc.t.Helper()
	m := tc.Machines[0]
	stalled := false
	done := false
	m.SetWallOffset(20 * time.Second)
	m.Env.Go("slow edit", func() {
		ctx := m.Env.Background()
		err = slow(ctx, m.Node.Buckets(), func() {
			stalled = true
			_ = m.Env.Sleep(ctx, delay)
		})
		done = true
	})
	await := func(condition *bool) {
		if err := tc.Sched.RunUntil(time.Minute, func() bool { return *condition }); err != nil {
			tc.t.Fatal(err)
		}
	}
	await(&stalled)
	tc.must(1, fast)
	await(&done)
	return err
}

// publishSlowly adds a public prefix to the policy that it has read before it stalls.
func publishSlowly(ctx context.Context, s *bucket.Store, stall func()) error {
	return s.EditSettings(ctx, "photos", func(ctx context.Context, b bucket.Bucket) error {
		stall()
		p, err := b.Policy.WithStatements("photos", policy.FolderStatement("photos", "web/", "", policy.AccessRead))
		if err != nil {
			return err
		}
		return s.SetPolicy(ctx, b, p)
	})
}

// deletePolicy does what the S3 operation DeleteBucketPolicy does.
func deletePolicy(ctx context.Context, s *bucket.Store) error {
	b, err := s.ByName(ctx, "photos")
	if err != nil {
		return err
	}
	return s.SetPolicy(ctx, b, nil)
}

func TestEditScenarios(t *testing.T) {
	const beyondTimeout = 15 * time.Second
	for _, c := range []struct {
		mutant string
		holds  func(*testCluster) bool
	}{
		{
			mutant: "edit lock: a replacement does not wait",
			holds: func(w *testCluster) bool {
				err := w.raceWithSlowEdit(time.Second, publishSlowly, deletePolicy)
				return err == nil && w.photos().Policy == nil
			},
		},
		{
			mutant: "edit lock: a late write gets a new timestamp",
			holds: func(w *testCluster) bool {
				err := w.raceWithSlowEdit(beyondTimeout, publishSlowly, deletePolicy)
				return errors.Is(err, quorum.ErrUnavailable) && w.photos().Policy == nil
			},
		},
		{
			mutant: "edit lock: success without the lock",
			holds: func(w *testCluster) bool {
				slowEdit := func(ctx context.Context, s *bucket.Store, stall func()) error {
					_, err := s.ChangeGrant(ctx, "photos", anna, func(g *bucket.Grant) {
						stall()
						g.Write = false
					})
					return err
				}
				err := w.raceWithSlowEdit(beyondTimeout, slowEdit, func(ctx context.Context, s *bucket.Store) error {
					_, err := s.ChangeGrant(ctx, "photos", anna, func(g *bucket.Grant) { g.Read = false })
					return err
				})
				g, _ := w.photos().Grant(anna)
				return errors.Is(err, quorum.ErrUnknown) && !g.Read
			},
		},
		{
			mutant: "edit lock: a crashed holder keeps the lock",
			holds: func(w *testCluster) bool {
				m := w.Machines[0]
				m.Env.Go("edit", func() {
					ctx := m.Env.Background()
					_ = publishSlowly(ctx, m.Node.Buckets(), func() { _ = m.Env.Sleep(ctx, time.Hour) })
				})
				w.run(time.Second)
				w.Crash(m)
				return w.on(1, deletePolicy) == nil
			},
		},
		{
			mutant: "bucket: a deletion trusts the local index",
			holds: func(w *testCluster) bool {
				w.must(1, func(ctx context.Context, s *bucket.Store) error {
					return errors.Join(bucket.DropRowForTest(ctx, s, "photos"), s.Identities().DeleteKey(ctx, anna))
				})
				return w.photos().Policy == nil
			},
		},
	} {
		for _, mutant := range sched.MutantsToTest(c.mutant) {
			if holds := c.holds(newEditCluster(t, mutant)); holds != (mutant == "") {
				t.Errorf("%s, with mutant %q: the promise holds: %v", c.mutant, mutant, holds)
			}
		}
	}
}

// takeName creates a user, a group or an access key, even if its name was deleted.
func takeName(ctx context.Context, s *bucket.Store, k identity.Key) (err error) {
	k.ReuseName = true
	if k.Kind() != identity.KindAccessKey {
		_, err = s.Identities().CreateIdentity(ctx, k)
		return err
	}
	k.Secret = "0123456789abcdef0123456789abcdef"
	_, err = s.Identities().PutKey(ctx, k)
	return err
}

// allowPrincipals gives the bucket photos a statement for the principals, even if they do not exist.
func allowPrincipals(ctx context.Context, s *bucket.Store, principals string) error {
	b, err := s.ByName(ctx, "photos")
	if err != nil {
		return err
	}
	b.Policy, err = policy.Parse("photos", `{"Statement":{"Effect":"Allow","Principal":{"AWS":`+principals+
		`},"Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/*"}}`)
	if err != nil {
		return err
	}
	return s.SetPolicy(ctx, b, b.Policy)
}

// A statement that a deletion has left behind is reported, and removed when the name is taken again.
func TestNameIsTakenAgain(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("identity: a namesake inherits statements") {
		w := newEditCluster(t, mutant)
		for _, c := range []struct {
			deleted, created identity.KeyID
			principals       string
			want             []string
		}{
			{deleted: "user/ben", created: "user/ben", principals: `"user/ben"`},
			{deleted: "cleo", created: "cleo", principals: `"cleo"`},
			{deleted: "dora", created: "user/dora", principals: `"dora"`},
			{deleted: "user/emil", created: "emil", principals: `["emil","emil"]`},
			{
				deleted:    "user/finn",
				created:    "user/finn",
				want:       []string{"user/anna"},
				principals: `["user/anna","arn:aws:iam::1:user/finn","user/finn"]`,
			},
		} {
			w.must(0, func(ctx context.Context, s *bucket.Store) error {
				return errors.Join(takeName(ctx, s, identity.Key{ID: c.deleted}),
					s.Identities().DeleteKey(ctx, c.deleted), allowPrincipals(ctx, s, c.principals))
			})
			stale, err := w.Machines[0].Node.Buckets().StaleStatements()
			if !slices.Equal(stale, []bucket.StaleStatement{{Bucket: "photos", Principal: c.deleted}}) {
				t.Errorf("after the deletion of %s, the stale statements are %v, %v", c.deleted, stale, err)
			}

			w.must(1, func(ctx context.Context, s *bucket.Store) error {
				return takeName(ctx, s, identity.Key{ID: c.created})
			})
			if got := w.photos().Policy.AccessKeys(); slices.Equal(got, c.want) != (mutant == "") {
				t.Errorf("%s after %s, with mutant %q: the policy names %q", c.created, c.deleted, mutant, got)
			}
		}
	}
}
