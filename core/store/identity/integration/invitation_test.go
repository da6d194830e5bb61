package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/lib/password"
	"granary/core/store/identity"
	"granary/core/store/table"
	"granary/sim/sched"
)

const (
	invitee      = identity.KeyID("user/anna")
	goodPassword = "correct horse battery"
)

// accountTest calls the store of one node from a task of that node, and reports unexpected errors.
type accountTest struct {
	*identity.Store
	t   *testing.T
	ctx context.Context
	env *sched.Env
}

func (tc *testCluster) withAccount(node int, f func(accountTest)) {
	tc.on(node, func(ctx context.Context, s *identity.Store) error {
		f(accountTest{s, tc.t, ctx, tc.Machines[node].Env})
		return nil
	})
}

func (a accountTest) expect(want error) func(any, error) {
	return func(_ any, err error) {
		a.t.Helper()
		if !errors.Is(err, want) {
			a.t.Errorf("got error %v, want %v", err, want)
		}
	}
}

func (a accountTest) create(k identity.Key) {
	a.t.Helper()
	a.expect(nil)(a.CreateIdentity(a.ctx, k))
}

func (a accountTest) invite(o identity.InviteOptions) string {
	a.t.Helper()
	o.Expires = a.env.Wall().Add(time.Minute)
	token, err := a.Invitations.Create(a.ctx, invitee, o)
	a.expect(nil)(nil, err)
	return token
}

// enroll invites the user, sets goodPassword, and returns the caller of the resulting session.
func (a accountTest) enroll(o identity.InviteOptions) *identity.Caller {
	a.t.Helper()
	return a.openSession(a.Invitations.Accept(a.ctx, a.invite(o), goodPassword))
}

func (a accountTest) openSession(login identity.Login, errLogin error) *identity.Caller {
	a.t.Helper()
	session, errIssue := a.IssueSession(login.User,
		identity.Session{Use: identity.UseConsole, Rule: login.Rule, Expires: a.env.Wall().Add(time.Hour)})
	c, err := a.ConsoleSessions.Authenticate(a.ctx, session.Bearer())
	a.expect(nil)(nil, errors.Join(errLogin, errIssue, err))
	return c
}

func (a accountTest) signIn(secret string) (identity.Login, error) {
	return a.Passwords.SignIn(a.ctx, invitee.Name(), secret, "")
}

// raceForInvitation accepts an invitation at the first nodes at once, each with its own password, and cuts the power of
// node 0 after a delay. Safety: no password but the final one is acknowledged. Liveness: after one more attempt, the
// same password works at every node.
func (tc *testCluster) raceForInvitation(rivals int, crashAfter time.Duration) error {
	var token string
	tc.withAccount(1, func(a accountTest) { token = a.invite(identity.InviteOptions{}) })
	var acknowledged []int
	accept := func(node, n int) {
		m := tc.Machines[node]
		m.Env.Go("accept", func() {
			_, err := m.Node.Identities().Invitations.Accept(m.Env.Background(), token, fmt.Sprint(goodPassword, n))
			if err == nil {
				acknowledged = append(acknowledged, n)
			}
		})
	}
	for node := range rivals {
		accept(node, node)
	}
	tc.run(crashAfter)
	if crashAfter >= 5*time.Second && len(acknowledged) == 0 {
		return errors.New("nobody won a race without faults")
	}
	tc.Crash(tc.Machines[0])
	tc.run(5 * time.Second)
	accept(2, rivals)
	tc.run(time.Second)
	tc.Boot(tc.Machines[0])
	tc.run(table.LeaseDuration)

	var valid []int
	for node := range tc.Machines {
		tc.withAccount(node, func(a accountTest) {
			for n := range rivals + 1 {
				if _, err := a.signIn(fmt.Sprint(goodPassword, n)); err == nil {
					valid = append(valid, n)
				}
			}
		})
	}
	if len(valid) != len(tc.Machines) || len(slices.Compact(slices.Concat(valid, acknowledged))) != 1 {
		return fmt.Errorf("%d rivals, crash after %v: acknowledged %v, valid at the nodes %v", rivals, crashAfter,
			acknowledged, valid)
	}
	return nil
}

func TestInvitationWorksOnce(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("identity: interrupted acceptance not completed") {
		w := newTestCluster(t, 1, mutant)
		w.withAccount(0, func(a accountTest) { a.create(identity.Key{ID: invitee}) })
		err := w.raceForInvitation(3, 5*time.Second)
		// A round trip takes 20 ms, so several crashes fall into every step of the protocol, whose timing varies.
		for delay := 30 * time.Millisecond; delay < 250*time.Millisecond && err == nil; delay += 15 * time.Millisecond {
			err = errors.Join(w.raceForInvitation(1, delay), w.raceForInvitation(1, delay+5*time.Millisecond),
				w.raceForInvitation(1, delay+10*time.Millisecond), w.raceForInvitation(3, 2*delay))
		}
		if (err != nil) != (mutant != "") {
			t.Errorf("with mutant %q: %v", mutant, err)
		}
	}
}

func TestResetBeatsPasswordChange(t *testing.T) {
	newTestCluster(t, 2).withAccount(0, func(a accountTest) {
		const stolen = "the thief's password"
		a.create(identity.Key{ID: invitee})
		thief := a.enroll(identity.InviteOptions{})
		a.expect(nil)(nil, identity.ChangePasswordAroundForTest(a.ctx, a.Store, thief, stolen,
			func() { a.enroll(identity.InviteOptions{}) }))

		a.expect(identity.ErrDenied)(a.Passwords.Change(a.ctx, thief, stolen))
		a.expect(identity.ErrDenied)(a.RefreshCaller(a.ctx, thief))
		a.expect(password.ErrWrong)(a.signIn(stolen))
		a.expect(nil)(a.signIn(goodPassword))
	})
}

func TestInvitationEnds(t *testing.T) {
	newTestCluster(t, 2).withAccount(0, func(a accountTest) {
		a.create(identity.Key{ID: invitee})
		a.create(identity.Key{ID: "group/admins", Scope: identity.AdminScope})
		update := func(change func(*identity.Key)) {
			a.expect(nil)(a.UpdateIdentity(a.ctx, invitee, func(k *identity.Key) error { change(k); return nil }))
		}
		check := func(want error, event func()) {
			t.Helper()
			token := a.invite(identity.InviteOptions{})
			a.expect(password.ErrInvalid)(a.Invitations.Accept(a.ctx, token, "too short"))
			a.expect(password.ErrInvalid)(a.Invitations.Accept(a.ctx, token, "Password123"))
			event()
			a.expect(want)(a.Invitations.Accept(a.ctx, token, goodPassword))
		}
		check(nil, func() { update(func(k *identity.Key) { k.CreateBuckets = true }) })
		check(identity.ErrInvalidInvitation, func() { a.env.Sleep(a.ctx, time.Minute) })
		check(identity.ErrInvalidInvitation, func() { a.invite(identity.InviteOptions{}) })
		check(identity.ErrInvalidInvitation, func() {
			a.expect(nil)(nil, a.DeleteKey(a.ctx, invitee))
			a.create(identity.Key{ID: invitee, ReuseName: true})
		})
		check(identity.ErrDenied, func() {
			update(func(k *identity.Key) { k.Groups = []identity.KeyID{"group/admins"} })
		})

		a.expect(identity.ErrDenied)(a.Invitations.Create(a.ctx, invitee, identity.InviteOptions{}))
		a.enroll(identity.InviteOptions{ByAdmin: true})
		update(func(k *identity.Key) { k.Disabled = true })
		a.expect(identity.ErrDenied)(a.signIn(goodPassword))
	})
}

func TestInvitationReplacesProviderOnRequest(t *testing.T) {
	newTestCluster(t, 2).withAccount(0, func(a accountTest) {
		const issuer = "https://id.example.org"
		claims := map[string]any{"sub": "1", "groups": "family"}
		a.expect(nil)(nil, a.Providers.Put(a.ctx, identity.Provider{Name: "home", Issuer: issuer, ClientID: "console"}))
		a.create(identity.Key{
			ID:    "group/family",
			Trust: []identity.TrustRule{{Issuer: issuer, Claims: map[string]string{"groups": "family"}}},
		})
		_, _, err := a.SingleSignOn.SignIn(a.ctx, issuer, claims, "anna")
		a.expect(nil)(nil, err)

		a.expect(identity.ErrHasProvider)(a.Invitations.Create(a.ctx, invitee, identity.InviteOptions{ByAdmin: true}))
		if c := a.enroll(identity.InviteOptions{ReplaceProvider: true}); len(c.Groups) > 0 {
			t.Errorf("the provider's groups remain: %v", c.Groups)
		}
		_, _, err = a.SingleSignOn.SignIn(a.ctx, issuer, claims, "anna")
		a.expect(identity.ErrDenied)(nil, err)
	})
}

func TestProviderSuspendsPassword(t *testing.T) {
	newTestCluster(t, 2).withAccount(0, func(a accountTest) {
		const issuer = "https://id.example.org"
		a.expect(nil)(nil, a.Providers.Put(a.ctx, identity.Provider{Name: "home", Issuer: issuer, ClientID: "console"}))
		a.create(identity.Key{ID: invitee})
		session := a.enroll(identity.InviteOptions{})
		setTrust := func(rules ...identity.TrustRule) {
			a.expect(nil)(a.UpdateIdentity(a.ctx, invitee, func(k *identity.Key) error { k.Trust = rules; return nil }))
		}

		setTrust(identity.TrustRule{Issuer: issuer, Claims: map[string]string{"sub": "1"}})
		a.expect(identity.ErrDenied)(a.signIn(goodPassword))
		a.expect(identity.ErrDenied)(a.RefreshCaller(a.ctx, session))
		setTrust()
		a.expect(identity.ErrDenied)(a.RefreshCaller(a.ctx, session))
		a.expect(nil)(a.signIn(goodPassword))
	})
}

// A key that an old session creates at a lagging node is revoked too.
func TestRevokeIssued(t *testing.T) {
	w := newTestCluster(t, 2)
	w.withAccount(0, func(a accountTest) {
		a.create(identity.Key{ID: invitee})
		owner := a.enroll(identity.InviteOptions{}).TokenOwner()
		_, _, err := a.AdminTokens.Create(a.ctx, identity.AdminToken{Name: "script", Owner: owner})
		a.expect(nil)(nil, err)
	})
	lagging := w.Machines[1]
	lagging.Env.Go("create key", func() {
		ctx := lagging.Env.Background()
		lagging.Env.Sleep(ctx, table.LeaseDuration-time.Second)
		if _, err := lagging.Node.Identities().PutKey(ctx, identity.Key{Parent: invitee}); err != nil {
			t.Error(err)
		}
	})
	w.withAccount(0, func(a accountTest) {
		a.expect(nil)(nil, a.RevokeIssued(a.ctx, invitee))
		a.env.Sleep(a.ctx, table.LeaseDuration)
		keys, _ := a.Children(invitee)
		if tokens, _ := a.AdminTokens.List(); len(keys)+len(tokens) > 0 {
			t.Errorf("keys %v and tokens %v remain", keys, tokens)
		}
	})
}

// A token inherits the owner of the token that creates it, and may be written after the last scan of a revocation.
func TestRevokeIssuedEndsChainsOfTokens(t *testing.T) {
	newTestCluster(t, 2).withAccount(0, func(a accountTest) {
		a.create(identity.Key{ID: "group/admins", Scope: identity.AdminScope})
		a.create(identity.Key{ID: invitee, Groups: []identity.KeyID{"group/admins"}})
		createAndUse := func(name string, c *identity.Caller) (identity.AdminToken, error) {
			_, secret, err := a.AdminTokens.Create(a.ctx, identity.AdminToken{Name: name, Owner: c.TokenOwner()})
			a.expect(nil)(nil, err)
			return a.AdminTokens.Authenticate(secret)
		}
		thief := a.enroll(identity.InviteOptions{ByAdmin: true})
		a.expect(nil)(createAndUse("first", thief))
		a.expect(nil)(nil, a.RevokeIssued(a.ctx, invitee))

		owner := a.enroll(identity.InviteOptions{ByAdmin: true})
		a.expect(identity.ErrNoSuchToken)(createAndUse("successor", thief))
		a.expect(nil)(createAndUse("new", owner))
	})
}

func TestPasswordBackup(t *testing.T) {
	var saved []identity.BackupEntry
	newTestCluster(t, 2).withAccount(0, func(a accountTest) {
		a.create(identity.Key{ID: invitee})
		a.enroll(identity.InviteOptions{ByAdmin: true})
		saved, _ = a.Backup.ListEntries()
	})
	newTestCluster(t, 4).withAccount(0, func(a accountTest) {
		a.expect(nil)(nil, a.Backup.RestoreKey(a.ctx, invitee, saved[0].Row))
		if !a.openSession(a.signIn(goodPassword)).MayHaveAdminScope() {
			t.Error("the restored account has lost the scope of its inviter")
		}
		a.enroll(identity.InviteOptions{})
	})
}
