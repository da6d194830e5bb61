package integration

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
)

// createKey creates an access key that is valid for a while.
func (tc *testCluster) createKey(i int, valid time.Duration) (k identity.Key) {
	tc.t.Helper()
	tc.must(i, func(ctx context.Context, s *bucket.Store) (err error) {
		k = identity.Key{}
		if valid > 0 {
			k.Expires = tc.Machines[i].Env.Wall().Add(valid)
		}
		k, err = s.Identities().PutKey(ctx, k)
		return err
	})
	return k
}

// must is on for what has to succeed.
func (tc *testCluster) must(i int, f func(ctx context.Context, s *bucket.Store) error) {
	tc.t.Helper()
	if err := tc.on(i, f); err != nil {
		tc.t.Fatal(err)
	}
}

// A key imported under the ID of a deleted key inherits no permissions.
func TestDeletedKeyLeavesNoGrant(t *testing.T) {
	w := newTestCluster(t, 13)
	k := w.createKey(0, 0)
	w.must(0, func(ctx context.Context, s *bucket.Store) error {
		b, err := s.Create(ctx, "photos", "me")
		if err != nil {
			return err
		}
		p, err := (*policy.Policy)(nil).WithStatements("photos",
			policy.FolderStatement("photos", "a/", string(k.ID), policy.AccessRead),
			policy.FolderStatement("photos", "web/", "", policy.AccessRead))
		if err != nil {
			return err
		}
		if err := s.SetPolicy(ctx, b, p); err != nil {
			return err
		}
		// The policy, which is public, stays.
		if err := s.SetPublicAccessBlock(ctx, b, &policy.PublicAccessBlock{BlockPublicPolicy: true}); err != nil {
			return err
		}
		_, err = s.ChangeGrant(ctx, "photos", k.ID, func(g *bucket.Grant) { g.Read = true })
		return err
	})
	w.must(1, func(ctx context.Context, s *bucket.Store) error { return s.Identities().DeleteKey(ctx, k.ID) })
	w.run(time.Second)
	b, err := w.find(2, "photos")
	if err != nil {
		t.Fatal(err)
	}
	if g, ok := b.Grant(k.ID); ok || b.Policy.NamesAccessKey(string(k.ID)) {
		t.Errorf("left: %+v, %s", g, b.Policy.Document())
	}
	if _, ok := b.Grant("me"); !ok || !b.Policy.IsPublic() {
		t.Errorf("what others may is gone: %+v, %s", b.Grants, b.Policy.Document())
	}
}

// Deleting a key does not restore a stale bucket policy from the deleting node's copy.
func TestDeletedKeyAndNewPolicy(t *testing.T) {
	w := newTestCluster(t, 16)
	k := w.createKey(0, 0)
	both, err := (*policy.Policy)(nil).WithStatements("photos",
		policy.FolderStatement("photos", "a/", string(k.ID), policy.AccessRead),
		policy.FolderStatement("photos", "web/", "", policy.AccessRead))
	if err != nil {
		t.Fatal(err)
	}
	private, err := both.WithoutPublicAccess("photos")
	if err != nil {
		t.Fatal(err)
	}
	set := func(p *policy.Policy) {
		w.must(0, func(ctx context.Context, s *bucket.Store) error {
			b, err := s.ByName(ctx, "photos")
			if err != nil {
				return err
			}
			return s.SetPolicy(ctx, b, p)
		})
	}
	if _, err := w.create(0, "photos", "me"); err != nil {
		t.Fatal(err)
	}
	set(both)
	w.run(time.Second)
	w.isolate(1)
	set(private)
	if err := w.Net.Model().EndIsolation(w.Machines[1].Name); err != nil {
		t.Fatal(err)
	}
	w.must(1, func(ctx context.Context, s *bucket.Store) error { return s.Identities().DeleteKey(ctx, k.ID) })
	w.run(time.Second)
	if b, err := w.find(2, "photos"); err != nil || b.Policy != nil {
		t.Errorf("the policy is %s, %v; want none", b.Policy.Document(), err)
	}
}

// Revoking a permission aborts the requests that it allowed on all nodes, including a partitioned node.
func TestRevocationAbortsRunningRequests(t *testing.T) {
	deleteKey := func(ctx context.Context, s *bucket.Store, k identity.Key) error {
		return s.Identities().DeleteKey(ctx, k.ID)
	}
	for name, c := range map[string]struct {
		cutOff bool
		change func(context.Context, *bucket.Store, identity.Key) error
		want   error // nil: the request goes on
	}{
		"nothing": {change: func(context.Context, *bucket.Store, identity.Key) error { return nil }},
		"another key": {change: func(ctx context.Context, s *bucket.Store, _ identity.Key) error {
			_, err := s.ChangeGrant(ctx, "photos", "other", func(g *bucket.Grant) { g.Read = true })
			return err
		}},
		"rotated, with overlap": {change: func(ctx context.Context, s *bucket.Store, k identity.Key) error {
			_, err := s.Identities().RotateKey(ctx, k.ID, time.Hour)
			return err
		}},
		"rotated at once": {
			want: bucket.ErrRevoked,
			change: func(ctx context.Context, s *bucket.Store, k identity.Key) error {
				_, err := s.Identities().RotateKey(ctx, k.ID, 0)
				return err
			},
		},
		"key deleted": {
			want:   bucket.ErrRevoked,
			change: deleteKey,
		},
		"grant removed": {
			want: bucket.ErrRevoked,
			change: func(ctx context.Context, s *bucket.Store, k identity.Key) error {
				_, err := s.ChangeGrant(ctx, "photos", k.ID, func(g *bucket.Grant) { g.Read = false })
				return err
			},
		},
		"cut off": {
			cutOff: true,
			want:   quorum.ErrUnavailable,
			change: deleteKey,
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newTestCluster(t, 15)
			k := w.createKey(0, 0)
			w.must(0, func(ctx context.Context, s *bucket.Store) error {
				if _, err := s.Create(ctx, "photos", "me"); err != nil {
					return err
				}
				_, err := s.ChangeGrant(ctx, "photos", k.ID, func(g *bucket.Grant) { g.Read = true })
				return err
			})
			w.run(time.Second)
			b, err := w.find(2, "photos")
			if err != nil {
				t.Fatal(err)
			}
			m, over := w.Machines[2], false
			m.Env.Go("request", func() {
				s, ctx := m.Node.Buckets(), m.Env.Background()
				signer, _ := s.Identities().FindSigner(ctx, k.ID, "")
				who, _ := s.Identities().ResolveCaller(ctx, signer, k.Secret)
				mayRead := func(_ *identity.Caller, b *bucket.Bucket) bool { g, _ := b.Grant(k.ID); return g.Read }
				err = s.RunRevocable(ctx, bucket.RequestAuthorization{Caller: who, Bucket: b, Allowed: mayRead},
					func(ctx context.Context) error { return m.Env.Sleep(ctx, time.Hour) })
				over = true
			})
			w.run(2 * table.LeaseDuration)
			if c.cutOff {
				w.isolate(2)
			}
			w.must(0, func(ctx context.Context, s *bucket.Store) error { return c.change(ctx, s, k) })
			w.run(table.LeaseDuration)
			if over != (c.want != nil) || !errors.Is(err, c.want) {
				t.Errorf("the request has ended: %v, with %v; want %v", over, err, c.want)
			}
		})
	}
}
