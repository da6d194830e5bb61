package integration

import (
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/store/identity"
	"granary/core/store/table"
	"granary/sim/sched"
)

// A node whose clock is ahead is cut off during each write of a change, and then opens a session. A revocation at
// another node must end that session for good. A round trip takes 20 ms.
func TestFailedChangeUndoesNoRevocation(t *testing.T) {
	signOut := func(a accountTest) error { return a.EndSessions(a.ctx, invitee) }
	disable := func(a accountTest) error { return disableIdentity(a.ctx, a.Store, invitee) }
	enable := func(a accountTest) error {
		_, err := a.UpdateIdentity(a.ctx, invitee, func(k *identity.Key) error { k.Disabled = false; return nil })
		return err
	}
	for _, mutant := range sched.MutantsToTest("identity: a timestamp is not reserved") {
		for i, c := range []struct{ change, revoke func(accountTest) error }{{signOut, signOut}, {enable, disable}} {
			survives := false
			for _, cut := range []time.Duration{15 * time.Millisecond, 35 * time.Millisecond} {
				survives = newTestCluster(t, 0, mutant).sessionSurvives(c.change, c.revoke, cut) || survives
			}
			if survives != (mutant != "") {
				t.Errorf("case %d, with mutant %q: the session survives: %v", i, mutant, survives)
			}
		}
	}
}

func (tc *testCluster) sessionSurvives(change, revoke func(accountTest) error, cut time.Duration) (survives bool) {
	var rule identity.RuleID
	tc.withAccount(0, func(a accountTest) {
		a.create(identity.Key{ID: invitee})
		rule = a.enroll(identity.InviteOptions{}).Session.Rule
		a.expect(nil)(nil, revoke(a))
	})
	tc.run(time.Second)

	var bearer string
	tc.Machines[0].Node.Tables().StoreLocallyFirstForTest()
	tc.Machines[0].SetWallOffset(50 * time.Second)
	tc.withAccount(0, func(a accountTest) {
		a.env.Go("change", func() { _ = change(a) })
		a.expect(nil)(nil, a.env.Sleep(a.ctx, cut))
		a.expect(nil)(nil, tc.Net.Model().Isolate(tc.Machines[0].Name))
		a.expect(nil)(nil, a.env.Sleep(a.ctx, time.Second))
		user, err := a.LocalKey(invitee)
		bearer = a.openConsole(identity.Login{User: user, Rule: rule}, err)
	})
	tc.run(2 * table.LeaseDuration)
	tc.withAccount(1, func(a accountTest) { a.expect(nil)(nil, revoke(a)) })
	tc.Net.Model().ClearFaults()
	tc.run(2 * table.LeaseDuration)

	tc.withAccount(1, func(a accountTest) {
		_, err := a.ConsoleSessions.Authenticate(a.ctx, bearer)
		survives = err == nil
	})
	return survives
}

// revokeAfterFailure cuts off a node whose clock is ahead during grant, runs revoke at another node, and lets the
// nodes converge.
func (tc *testCluster) revokeAfterFailure(grant, revoke func(accountTest) error, cut time.Duration) {
	tc.run(time.Second)
	tc.Machines[0].Node.Tables().StoreLocallyFirstForTest()
	tc.Machines[0].SetWallOffset(50 * time.Second)
	tc.withAccount(0, func(a accountTest) {
		a.env.Go("grant", func() { _ = grant(a) })
		a.expect(nil)(nil, a.env.Sleep(a.ctx, cut))
		a.expect(nil)(nil, tc.Net.Model().Isolate(tc.Machines[0].Name))
	})
	tc.run(time.Second)
	for _, m := range tc.Machines[1:] { // their clocks forget the timestamps that they have only seen in messages
		tc.Crash(m)
		tc.run(time.Second)
		tc.Boot(m)
	}
	tc.run(2 * table.LeaseDuration)
	tc.withAccount(1, func(a accountTest) { a.expect(nil)(nil, revoke(a)) })
	tc.Net.Model().ClearFaults()
	tc.run(2 * table.LeaseDuration)
}

// A grant reaches only its own node. A request that sets the old values overrides it, and any other leaves it alone.
func TestNamedFieldsOverrideFailedGrant(t *testing.T) {
	const allowAll = `{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"s3:*","Resource":"*"}]}`
	update := func(id identity.KeyID, change func(*identity.Key), named ...identity.Field) func(accountTest) error {
		return func(a accountTest) error {
			_, err := a.UpdateIdentity(a.ctx, id, func(k *identity.Key) error { change(k); return nil }, named...)
			return err
		}
	}
	for _, c := range []struct {
		id     identity.KeyID
		grant  func(*identity.Key)
		fields []identity.Field
	}{
		{"group/staff", func(k *identity.Key) { k.Policy, k.Scope = allowAll, identity.AdminScope },
			[]identity.Field{identity.FieldPolicy, identity.FieldScope}},
		{invitee, func(k *identity.Key) {
			k.CreateBuckets = true
			k.EnableObjectLock = true
			k.SetDates = true
		},
			[]identity.Field{identity.FieldCreateBuckets, identity.FieldEnableObjectLock, identity.FieldSetDates}},
	} {
		for _, named := range [][]identity.Field{c.fields, nil} {
			w := newTestCluster(t, 0)
			w.withAccount(0, func(a accountTest) { a.create(identity.Key{ID: c.id}) })
			revoke := update(c.id, func(*identity.Key) {}, named...)
			w.revokeAfterFailure(update(c.id, c.grant), revoke, 35*time.Millisecond)

			w.withAccount(1, func(a accountTest) {
				k, err := a.LocalKey(c.id)
				isGranted := k.Policy != "" || k.Scope != "" || k.CreateBuckets || k.EnableObjectLock || k.SetDates
				if err != nil || isGranted != (named == nil) {
					t.Errorf("%s, with the fields %v named: granted: %v, %v", c.id, named, isGranted, err)
				}
			})
		}
	}
}

// A node whose clock is ahead is cut off before each write of a provider. A later deletion must be final.
func TestFailedChangeRevivesNoProvider(t *testing.T) {
	p := identity.Provider{Name: "home", Issuer: "https://id.example.org", ClientID: "console"}
	put := func(a accountTest) error { return a.Providers.Put(a.ctx, p) }
	for _, cut := range []time.Duration{15 * time.Millisecond, 35 * time.Millisecond} {
		w := newTestCluster(t, 0)
		w.withAccount(0, func(a accountTest) { a.expect(nil)(nil, put(a)) })
		w.revokeAfterFailure(put, func(a accountTest) error { return a.Providers.Delete(a.ctx, p.Issuer) }, cut)
		w.withAccount(1, func(a accountTest) { a.expect(identity.ErrNoSuchProvider)(a.Providers.Get(a.ctx, p.Issuer)) })
	}
}

// A node whose clock is ahead is cut off during each round trip of a creation or a sign-in. Another node repeats the
// request and revokes the access, which must not return.
func TestFailedCreationOrSignInUndoesNoRevocation(t *testing.T) {
	const issuer, secret = "https://id.example.org", "0123456789abcdef0123456789abcdef"
	importKey := func(a accountTest) error {
		_, err := a.PutKey(a.ctx, identity.Key{ID: "imported", Secret: secret})
		return err
	}
	createGroup := func(a accountTest) error {
		_, err := a.CreateIdentity(a.ctx, identity.Key{ID: "group/staff", Scope: identity.AdminScope})
		return err
	}
	signIn := func(name, group string) func(accountTest) error {
		return func(a accountTest) error {
			_, _, err := a.SingleSignOn.SignIn(a.ctx, issuer, map[string]any{"sub": name, "groups": group}, name)
			return err
		}
	}

	for _, c := range []struct {
		id            identity.KeyID
		grant, revoke func(accountTest) error
	}{
		{"imported", importKey, func(a accountTest) error {
			return errors.Join(importKey(a), a.EndSessions(a.ctx, "imported"))
		}},
		{"group/staff", createGroup, func(a accountTest) error {
			_ = createGroup(a) // the first attempt may have succeeded
			_, err := a.UpdateIdentity(a.ctx, "group/staff", func(k *identity.Key) error { k.Scope = ""; return nil })
			return err
		}},
		{"user/known", signIn("known", "admins"), signIn("known", "family")},
		{"user/new", signIn("new", "admins"), signIn("new", "family")},
	} {
		for cut := 15 * time.Millisecond; cut < 120*time.Millisecond; cut += 20 * time.Millisecond {
			w := newTestCluster(t, 0)
			w.withAccount(0, func(a accountTest) {
				a.expect(nil)(nil, a.Providers.Put(a.ctx,
					identity.Provider{Name: "home", Issuer: issuer, ClientID: "c"}))
				for _, group := range []string{"admins", "family"} {
					a.create(identity.Key{
						ID:    identity.GroupID(group),
						Trust: []identity.TrustRule{{Issuer: issuer, Claims: map[string]string{"groups": group}}},
					})
				}
				a.expect(nil)(nil, signIn("known", "family")(a))
			})
			w.revokeAfterFailure(c.grant, c.revoke, cut)

			w.withAccount(1, func(a accountTest) {
				k, err := a.Key(a.ctx, c.id)
				if err != nil || k.Secret == secret || k.Scope != "" || slices.Contains(k.Claimed, "group/admins") {
					t.Errorf("%s, cut off after %v: the access has returned (error: %v)", c.id, cut, err)
				}
			})
		}
	}
}

// A node is cut off during each round trip of an import. A deletion at another node is final, and frees the ID.
func TestDeletionWithdrawsFailedImport(t *testing.T) {
	key := identity.Key{ID: "imported", Secret: "0123456789abcdef0123456789abcdef", ReuseName: true}
	importKey := func(a accountTest) error {
		_, err := a.PutKey(a.ctx, key)
		return err
	}
	deleteKey := func(a accountTest) error {
		if err := a.DeleteKey(a.ctx, key.ID); !errors.Is(err, identity.ErrNoSuchKey) {
			return err
		}
		return nil
	}
	for cut := 15 * time.Millisecond; cut < 120*time.Millisecond; cut += 20 * time.Millisecond {
		w := newTestCluster(t, 0)
		w.revokeAfterFailure(importKey, deleteKey, cut)
		w.withAccount(1, func(a accountTest) {
			a.expect(identity.ErrNoSuchKey)(a.Key(a.ctx, key.ID))
			a.expect(nil)(nil, importKey(a))
			a.expect(nil)(a.Key(a.ctx, key.ID))
		})
	}
}
