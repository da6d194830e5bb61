package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/store/identity"
)

// secrets returns the secrets that may sign for a key at a node.
func (tc *testCluster) secrets(i int, id identity.KeyID) (valid []string, err error) {
	tc.t.Helper()
	err = tc.on(i, func(ctx context.Context, s *identity.Store) error {
		signer, err := s.FindSigner(ctx, id, "")
		valid = signer.Secrets
		return err
	})
	return valid, err
}

// createKey creates an access key that is valid for a while.
func (tc *testCluster) createKey(i int, valid time.Duration) (k identity.Key) {
	tc.t.Helper()
	tc.must(i, func(ctx context.Context, s *identity.Store) (err error) {
		k = identity.Key{}
		if valid > 0 {
			k.Expires = tc.Machines[i].Env.Wall().Add(valid)
		}
		k, err = s.PutKey(ctx, k)
		return err
	})
	return k
}

// must is on for what has to succeed.
func (tc *testCluster) must(i int, f func(ctx context.Context, s *identity.Store) error) {
	tc.t.Helper()
	if err := tc.on(i, f); err != nil {
		tc.t.Fatal(err)
	}
}

// After a rotation, both secrets are valid on every node until the overlap ends.
func TestRotation(t *testing.T) {
	const overlap = 20 * time.Second
	w := newTestCluster(t, 11)
	old := w.createKey(0, 0)
	var k identity.Key
	w.must(1, func(ctx context.Context, s *identity.Store) (err error) {
		k, err = s.RotateKey(ctx, old.ID, overlap)
		return err
	})
	again := func(ctx context.Context, s *identity.Store) error {
		_, err := s.RotateKey(ctx, old.ID, overlap)
		return err
	}
	if err := w.on(2, again); !errors.Is(err, identity.ErrRotating) {
		t.Errorf("another rotation during the overlap: %v", err)
	}
	w.run(time.Second)
	for i := range 3 {
		if got, err := w.secrets(i, k.ID); err != nil || !slices.Equal(got, []string{k.Secret, old.Secret}) {
			t.Errorf("node %d, during the overlap: %q, %v", i, got, err)
		}
	}
	w.run(overlap)
	for i := range 3 {
		if got, err := w.secrets(i, k.ID); err != nil || !slices.Equal(got, []string{k.Secret}) {
			t.Errorf("node %d, after the overlap: %q, %v", i, got, err)
		}
	}
	w.must(2, again)
}

// Setting a key's quota while another node rotates the key does not make the old secret valid again.
func TestQuotaChangeDoesNotRestoreSecret(t *testing.T) {
	w := newTestCluster(t, 16)
	old := w.createKey(0, 0)
	w.run(time.Second)
	m := w.Machines[0]
	m.Env.Go("rotate", func() {
		if _, err := m.Node.Identities().RotateKey(m.Env.Background(), old.ID, 0); err != nil {
			t.Error(err)
		}
	})
	w.run(5 * time.Millisecond)
	w.must(1, func(ctx context.Context, s *identity.Store) error {
		_, err := s.SetQuotaBytes(ctx, old.ID, 7)
		return err
	})
	w.run(time.Second)
	if got, err := w.secrets(2, old.ID); err != nil || slices.Contains(got, old.Secret) {
		t.Errorf("the old secret is valid again: %v", err)
	}
}

// A quota change does not restore a rotated secret even if the key's timestamp is ahead of all clocks.
func TestQuotaChangeDoesNotRestoreSecretAheadOfClock(t *testing.T) {
	w := newTestCluster(t, 16)
	k := w.createKey(0, 0)
	w.must(0, func(ctx context.Context, s *identity.Store) error {
		return identity.StampKeyForTest(ctx, s, k, time.Hour)
	})
	w.run(time.Second)
	first := w.Machines[0].Node.Identities()
	errs := w.runOnNodes([]int{0, 1}, func(ctx context.Context, s *identity.Store) error {
		if s == first {
			return s.DeleteKey(ctx, k.ID)
		}
		_, err := s.SetQuotaBytes(ctx, k.ID, 7)
		return err
	})
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	w.run(time.Second)
	if _, err := w.secrets(2, k.ID); !errors.Is(err, identity.ErrNoSuchKey) {
		t.Errorf("the deleted key: %v", err)
	}
}

// A key expires on every node, even on one with a wrong clock, and is still listed afterwards.
func TestKeysExpire(t *testing.T) {
	const valid = 30 * time.Second
	w := newTestCluster(t, 12)
	w.Machines[2].Env.SetWallOffset(-time.Hour)
	w.run(10 * time.Second) // the clocks are compared
	k := w.createKey(0, valid)
	w.run(time.Second)
	for i := range 3 {
		if _, err := w.secrets(i, k.ID); err != nil {
			t.Errorf("node %d, before the end: %v", i, err)
		}
	}
	w.run(valid)
	for i := range 3 {
		if _, err := w.secrets(i, k.ID); !errors.Is(err, identity.ErrKeyExpired) {
			t.Errorf("node %d, after the end: %v", i, err)
		}
	}
	w.must(1, func(_ context.Context, s *identity.Store) error {
		all, err := s.Keys()
		if len(all) != 1 || !all[0].Expires.Equal(k.Expires) {
			t.Errorf("listed: %#v, want its end at %v", all, k.Expires)
		}
		return err
	})
}

// A token is valid on every node until it is revoked or expires, and no node stores its secret.
func TestTokens(t *testing.T) {
	w := newTestCluster(t, 14)
	create := func(name string, valid time.Duration) (secret string) {
		t.Helper()
		w.must(0, func(ctx context.Context, s *identity.Store) (err error) {
			_, secret, err = s.AdminTokens.Create(ctx, identity.AdminToken{
				Name:    name,
				Scope:   "read",
				Expires: w.Machines[0].Env.Wall().Add(valid),
			})
			return err
		})
		return secret
	}
	monitor, short := create("monitor", time.Hour), create("short", 5*time.Second)
	err := w.on(1, func(ctx context.Context, s *identity.Store) error {
		_, _, err := s.AdminTokens.Create(ctx, identity.AdminToken{Name: "monitor"})
		return err
	})
	if !errors.Is(err, identity.ErrTokenExists) {
		t.Errorf("a name twice: %v", err)
	}
	valid := func(i int, secret string) (err error) {
		return w.on(i, func(ctx context.Context, s *identity.Store) error {
			found, err := s.AdminTokens.Authenticate(secret)
			if err == nil && found.Scope != "read" {
				t.Errorf("found %+v", found)
			}
			return err
		})
	}
	for i := range 3 {
		if err := errors.Join(valid(i, monitor), valid(i, short)); err != nil {
			t.Errorf("node %d: %v", i, err)
		}
	}
	w.run(5 * time.Second)
	revoke := func(ctx context.Context, s *identity.Store) error { return s.AdminTokens.Delete(ctx, "monitor") }
	w.must(2, revoke)
	w.run(time.Second)
	for i := range 3 {
		for _, secret := range []string{monitor, short, "guessed"} {
			if err := valid(i, secret); !errors.Is(err, identity.ErrNoSuchToken) {
				t.Errorf("node %d: %v", i, err)
			}
		}
	}
	if err := w.on(0, revoke); !errors.Is(err, identity.ErrNoSuchToken) {
		t.Errorf("revoked twice: %v", err)
	}
}

// At most TokensMax tokens can exist. Deleted tokens do not count.
func TestTokensMax(t *testing.T) {
	w := newTestCluster(t, 15)
	create := func(name string) error {
		return w.on(0, func(ctx context.Context, s *identity.Store) error {
			_, _, err := s.AdminTokens.Create(ctx, identity.AdminToken{Name: name, Scope: "read"})
			return err
		})
	}
	for i := range identity.TokensMax {
		if err := create(fmt.Sprint("token ", i)); err != nil {
			t.Fatalf("token %d: %v", i, err)
		}
	}
	if err := create("another"); !errors.Is(err, identity.ErrTooMany) {
		t.Errorf("one more than %d: %v", identity.TokensMax, err)
	}
	w.must(0, func(ctx context.Context, s *identity.Store) error { return s.AdminTokens.Delete(ctx, "token 7") })
	if err := create("another"); err != nil {
		t.Errorf("in place of a deleted one: %v", err)
	}
}

// A rotation that read the key before its deletion does not restore the key, even with a later timestamp. An
// import after the deletion does.
func TestRotationDoesNotRestoreDeletedKey(t *testing.T) {
	w := newTestCluster(t, 16)
	k := w.createKey(0, 0)
	w.run(time.Second)
	m := w.Machines[0]
	m.Env.Go("delete", func() {
		if err := m.Node.Identities().DeleteKey(m.Env.Background(), k.ID); err != nil {
			t.Error(err)
		}
	})
	w.run(5 * time.Millisecond)
	w.must(1, func(ctx context.Context, s *identity.Store) error {
		_, err := s.RotateKey(ctx, k.ID, time.Hour) // fails if the two calls did not overlap
		return err
	})
	w.run(time.Second)
	for i := range 3 {
		if _, err := w.secrets(i, k.ID); !errors.Is(err, identity.ErrNoSuchKey) {
			t.Errorf("node %d, the deleted key: %v", i, err)
		}
	}
	w.must(1, func(ctx context.Context, s *identity.Store) error {
		k.ReuseName = true
		if _, err := s.PutKey(ctx, k); err != nil {
			return err
		}
		_, err := s.RotateKey(ctx, k.ID, time.Hour)
		return err
	})
	w.run(time.Second)
	if got, err := w.secrets(2, k.ID); err != nil || len(got) != 2 {
		t.Errorf("after an import and a rotation: %d secrets, %v", len(got), err)
	}
}
