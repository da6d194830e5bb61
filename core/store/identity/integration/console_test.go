package integration

import (
	"context"
	"testing"
	"time"

	"granary/core/store/identity"
	"granary/netsim"
	"granary/sim/testtier"
	"granary/sim/world"
)

// openConsole returns the bearer token of a session as the admin API would open it.
func (a accountTest) openConsole(login identity.Login, err error) string {
	a.t.Helper()
	a.expect(nil)(nil, err)
	session, err := a.ConsoleSessions.Open(login, "")
	a.expect(nil)(nil, err)
	return session.Bearer()
}

func (a accountTest) expectSession(want error, bearers ...string) {
	a.t.Helper()
	for _, bearer := range bearers {
		a.expect(want)(a.ConsoleSessions.Authenticate(a.ctx, bearer))
	}
}

func (a accountTest) signOut(bearer string) {
	a.t.Helper()
	c, err := a.ConsoleSessions.Authenticate(a.ctx, bearer)
	if err == nil {
		err = a.ConsoleSessions.End(a.ctx, c)
	}
	a.expect(nil)(nil, err)
}

// Sessions from below feature level 3 follow the old rules, and gain nothing from the new ones.
func TestSessionsAcrossUpgrade(t *testing.T) {
	testtier.SkipSlow(t)
	for _, after := range []struct {
		name string
		skip time.Duration
		run  func(a accountTest, old string)
		want error
	}{
		{"expiry", identity.SessionLifetime, func(accountTest, string) {}, identity.ErrSessionExpired},
		{"sign-out", 0, accountTest.signOut, identity.ErrInvalidSession},
	} {
		o := world.DefaultOptions(1, netsim.UniformTopology("town", 1, 1, netsim.Path{}, netsim.Path{}))
		o.Replicas = 1
		tc := formTestCluster(t, o)
		var old string
		tc.withAccount(0, func(a accountTest) {
			a.create(identity.Key{ID: invitee})
			login, err := a.Invitations.Accept(a.ctx, a.invite(identity.InviteOptions{}), goodPassword)
			a.expect(nil)(nil, err)
			session, err := a.IssueSession(login.User, identity.Session{
				Use:     identity.UseConsole,
				Expires: tc.Env.Wall().Add(identity.SessionLifetime),
				Rule:    login.Rule,
			})
			a.expect(nil)(nil, err)
			old = session.Bearer()
			a.expectSession(nil, old)
		})
		if err := tc.SkipTime(after.skip); err != nil {
			t.Fatal(err)
		}
		tc.withAccount(0, func(a accountTest) {
			after.run(a, old)
			a.expectSession(after.want, old)
			kept := a.openConsole(a.signIn(goodPassword))
			a.signOut(a.openConsole(a.signIn(goodPassword)))
			a.expectSession(nil, kept)
		})
	}
}

// A backup has the secret that signs a user's sessions, but not the sign-outs that follow it.
func TestBackupRestoresNoSession(t *testing.T) {
	var bearer string
	var backup []identity.BackupEntry
	newTestCluster(t, 1).withAccount(0, func(a accountTest) {
		a.create(identity.Key{ID: invitee})
		bearer = a.openConsole(a.Invitations.Accept(a.ctx, a.invite(identity.InviteOptions{}), goodPassword))
		var err error
		backup, err = a.Backup.ListEntries()
		a.expect(nil)(nil, err)
	})
	newTestCluster(t, 2).withAccount(0, func(a accountTest) {
		for _, entry := range backup {
			a.expect(nil)(nil, a.Backup.RestoreKey(a.ctx, entry.Key, entry.Row))
		}
		a.expectSession(identity.ErrDenied, bearer)
		a.expectSession(nil, a.openConsole(a.signIn(goodPassword)))
	})
}

// The session of a sign-in through a provider does not depend on a password, which a restore would renew.
func TestBackupKeepsSignOuts(t *testing.T) {
	rule := identity.TrustRule{Issuer: "https://id.example.org", Claims: map[string]string{"sub": "1"}}
	var bearer string
	var backup []identity.BackupEntry
	newTestCluster(t, 1).withAccount(0, func(a accountTest) {
		a.expect(nil)(nil, a.Providers.Put(a.ctx, identity.Provider{
			Issuer:        rule.Issuer,
			Name:          "id",
			ClientID:      "c",
			UsernameClaim: "name",
		}))
		a.create(identity.Key{ID: invitee, Trust: []identity.TrustRule{rule}})
		user, id, err := a.SingleSignOn.SignIn(a.ctx, rule.Issuer, map[string]any{"sub": "1"}, invitee.Name())
		bearer = a.openConsole(identity.Login{User: user, Rule: id}, err)
		a.signOut(bearer)
		backup, err = a.Backup.ListEntries()
		a.expect(nil)(nil, err)
	})
	newTestCluster(t, 2).withAccount(0, func(a accountTest) {
		a.expect(nil)(nil, a.Backup.RestoreProvider(a.ctx, backup[0].Row))
		a.expect(nil)(nil, a.Backup.RestoreKey(a.ctx, invitee, backup[1].Row))
		a.expectSession(identity.ErrDenied, bearer)
	})
}

func TestRemovedPasskeyEndsItsSessions(t *testing.T) {
	f := newPasskeyFixture(t)
	f.must(0, func(ctx context.Context, s *identity.Store) error {
		a := accountTest{s, t, ctx, f.Machines[0].Env}
		challenge := s.Passkeys.StartSignIn()
		phone := a.openConsole(s.Passkeys.SignIn(ctx, homeParty, f.phone.Assert(challenge)))
		laptop := a.openConsole(a.signIn("a long password"))
		a.expectSession(nil, phone, laptop)

		passkeys, err := s.Passkeys.List(ctx, f.caller)
		if err != nil {
			return err
		}
		a.expect(nil)(nil, s.Passkeys.Remove(ctx, f.caller, passkeys[0].ID))
		a.expectSession(identity.ErrDenied, phone)
		a.expectSession(nil, laptop)
		return nil
	})
}

// An operator whose attempt to enable a user has failed can make sure that it never takes effect.
func TestDisablingOverridesEarlierEnabling(t *testing.T) {
	newTestCluster(t, 2).withAccount(0, func(a accountTest) {
		a.create(identity.Key{ID: invitee, Disabled: true})
		enable := identity.DelaySetDisabledForTest(a.ctx, a.Store, invitee, false)
		a.expect(nil)(nil, disableIdentity(a.ctx, a.Store, invitee))
		a.expect(nil)(nil, enable())
		a.expect(identity.ErrDenied)(a.CallerFor(a.ctx, invitee, ""))
	})
}

// A user who was disabled below feature level 3 still has the secret that signs its sessions. They must not return.
func TestEnablingRevivesNoSessionAfterUpgrade(t *testing.T) {
	newTestCluster(t, 1).withAccount(0, func(a accountTest) {
		a.create(identity.Key{ID: invitee})
		stolen := a.openConsole(a.Invitations.Accept(a.ctx, a.invite(identity.InviteOptions{}), goodPassword))
		a.expect(nil)(nil, identity.DelaySetDisabledForTest(a.ctx, a.Store, invitee, true)())
		a.expectSession(identity.ErrDenied, stolen)

		a.expect(nil)(a.UpdateIdentity(a.ctx, invitee, func(k *identity.Key) error { k.Disabled = false; return nil }))
		a.expectSession(identity.ErrInvalidSession, stolen)
		a.expectSession(nil, a.openConsole(a.signIn(goodPassword)))
	})
}
