package integration

import (
	"errors"
	"testing"
	"time"

	"granary/core/store/identity"
)

// The limit counts from the later of its start and the last sign-in, and spares the users who have no provider.
func TestKeysPauseWithoutSignIn(t *testing.T) {
	const day, issuer = 24 * time.Hour, "https://id.example.org"
	w := newTestCluster(t, 1)
	var key, localKey identity.Key
	var token string
	signIn := func(a accountTest) {
		_, _, err := a.SingleSignOn.SignIn(a.ctx, issuer, map[string]any{"sub": "1"}, invitee.Name())
		a.expect(nil)(nil, errors.Join(err, a.StartSignInLimit(a.ctx)))
	}
	expect := func(days time.Duration, isDue bool, want error) {
		t.Helper()
		for _, m := range w.Machines {
			m.Env.SetWallOffset(days * day)
		}
		w.run(time.Minute)
		for _, m := range w.Machines {
			m.Node.Clock().Confirm(m.Node.Clock().Corrected())
		}
		w.run(time.Minute)
		w.withAccount(1, func(a accountTest) {
			a.expect(want)(a.CallerFor(a.ctx, key.ID, ""))
			a.expect(nil)(a.CallerFor(a.ctx, localKey.ID, ""))
			if _, err := a.AdminTokens.Authenticate(token); (err == nil) != (want == nil) {
				t.Errorf("day %d: the admin token gets %v, and the key %v", days, err, want)
			}
			if due, err := a.DuePauses(); err != nil || (len(due) == 1) != isDue {
				t.Errorf("day %d: the pauses are %v, %v", days, due, err)
			}
		})
	}

	w.withAccount(0, func(a accountTest) {
		a.expect(nil)(nil, a.Providers.Put(a.ctx, identity.Provider{Issuer: issuer, Name: "id", ClientID: "c"}))
		rule := identity.TrustRule{Issuer: issuer, Claims: map[string]string{"sub": "1"}}
		a.create(identity.Key{ID: "group/admins", Scope: identity.AdminScope})
		a.create(identity.Key{ID: invitee, Trust: []identity.TrustRule{rule}, Groups: []identity.KeyID{"group/admins"}})
		a.create(identity.Key{ID: "user/local"})
		var errs [4]error
		_, _, errs[0] = a.SingleSignOn.SignIn(a.ctx, issuer, map[string]any{"sub": "1"}, invitee.Name())
		key, errs[1] = a.PutKey(a.ctx, identity.Key{Parent: invitee})
		localKey, errs[2] = a.PutKey(a.ctx, identity.Key{Parent: "user/local"})
		caller, err := a.CallerFor(a.ctx, invitee, "")
		a.expect(nil)(nil, err)
		_, token, errs[3] = a.AdminTokens.Create(a.ctx, identity.AdminToken{Name: "t", Owner: caller.TokenOwner()})
		a.expect(nil)(nil, errors.Join(errs[:]...))
	})
	expect(100, false, nil)
	w.withAccount(2, func(a accountTest) { a.expect(nil)(nil, a.StartSignInLimit(a.ctx)) })
	expect(175, false, nil)
	expect(177, true, nil)
	expect(191, true, identity.ErrDenied)
	w.withAccount(0, signIn)
	expect(192, false, nil)
	expect(282, true, identity.ErrDenied)
}
