package campaign

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/limit"
	"granary/core/lib/passkey"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
	"granary/sim/check"
	"granary/sim/securitykey"
)

var householdParty = passkey.RelyingParty{ID: "home.example", Origin: "https://home.example"}

// storeCall is a request that runs on a node.
type storeCall = func(context.Context, *bucket.Store) error

// account is the workload of a user who is invited again and again, while all secrets that the user has ever had
// are tried at random nodes.
type account struct {
	householdClient
	latest  *invitation // the last one that was acknowledged
	secrets []*secret
	// unacknowledged holds the expiry of each reset whose outcome is unknown. No two resets have the same.
	unacknowledged []time.Time
}

// invitation records an acknowledged invitation, and what became of it.
type invitation struct {
	token     string
	passwords []*secret     // one for each attempt to accept it
	bearer    string        // the session of an acknowledged acceptance
	resetAt   time.Duration // when the next invitation was acknowledged, or zero
}

// secret is a token, password, session or passkey. It must stop working when its invitation is replaced.
type secret struct {
	check.CredentialHistory
	from    *invitation
	delay   time.Duration // for which it may outlive a reset
	present storeCall
	worked  bool
}

func (a *account) prepare(ctx context.Context) error {
	return a.retrySetup(ctx, func() error {
		return a.call(ctx, a.anyNode(), func(ctx context.Context, s *bucket.Store) error {
			return ensureIdentity(ctx, s, identity.Key{ID: identity.UserID(a.name)})
		})
	})
}

func (a *account) run(ctx context.Context) error {
	g := rt.NewGroup(a.w.Env, ctx)
	g.Go("invite", func(ctx context.Context) error {
		for a.pause(ctx, 5*time.Second) {
			old := a.latest
			if old != nil && old.bearer != "" {
				g.Go("change", func(ctx context.Context) error { a.changePassword(ctx, old); return nil })
				a.pause(ctx, 2*a.roundTrip())
			}
			for a.reset(ctx) != nil && a.w.Env.Sleep(ctx, time.Second) == nil {
				a.w.Env.Sometimes("a reset was retried", true)
			}
			g.Go("try old", func(ctx context.Context) error { return a.tryRevoked(ctx, old) })
			accept := func(_, node int) error { return a.accept(ctx, node, a.drawTimeout()) }
			if a.race(ctx, 1+a.rand.IntN(3), accept) > 0 {
				a.usePasskey(ctx)
			} else if a.rand.IntN(2) == 0 {
				break // verify must be able to finish this acceptance
			}
		}
		return nil
	})
	for a.pause(ctx, time.Second) {
		if len(a.secrets) > 0 {
			g.Go("try", func(ctx context.Context) error {
				_ = a.try(ctx, a.anyNode(), pick(a.rand, a.secrets)) // verify judges the outcome
				return nil
			})
		}
	}
	return g.Wait()
}

func (a *account) addSecret(from *invitation, kind string, present storeCall) *secret {
	s := &secret{from: from, present: present}
	s.Name = fmt.Sprintf("%s %d of %s", kind, len(a.secrets), a.name)
	a.secrets = append(a.secrets, s)
	return s
}

// addPassword returns a new password. Its Name is also its text.
func (a *account) addPassword(from *invitation) (password *secret) {
	password = a.addSecret(from, "password", func(ctx context.Context, s *bucket.Store) error {
		// From a single address, the limit on guesses would soon refuse passwords without checking them.
		ctx = limit.WithClient(ctx, limit.Client{Address: fmt.Sprint("address ", a.rand.Uint64())})
		_, err := s.Identities().Passwords.SignIn(ctx, a.name, password.Name, "")
		return err
	})
	return password
}

// addSession issues a console session, and returns its bearer token.
func (a *account) addSession(from *invitation, s *bucket.Store, login identity.Login) (string, error) {
	session, err := s.Identities().IssueSession(login.User,
		identity.Session{Use: identity.UseConsole, Rule: login.Rule, Expires: a.w.Env.Wall().Add(6 * time.Hour)})
	if err != nil {
		return "", err
	}
	a.addSecret(from, "session", func(ctx context.Context, s *bucket.Store) error {
		_, err := s.Identities().ConsoleSessions.Authenticate(ctx, session.Bearer())
		a.w.Env.Sometimes("a session still worked after a reset", err == nil && from.resetAt != 0)
		return err
	}).delay = table.LeaseDuration
	return session.Bearer(), nil
}

// try presents a secret to a node, and records the outcome.
func (a *account) try(ctx context.Context, node int, s *secret) error {
	start := a.w.Sched.Now()
	err := a.call(ctx, node, s.present)
	s.Uses = append(s.Uses, check.CredentialUse{
		Node:           node,
		Start:          start,
		End:            a.w.Sched.Now(),
		Succeeded:      err == nil,
		UnnoticedPause: a.w.Machines[node].UnnoticedPause(start),
	})
	s.worked = s.worked || err == nil
	return err
}

// tryRevoked tries the secrets of an invitation that has just been replaced at every node, at once and again as soon
// as its sessions must have ended.
func (a *account) tryRevoked(ctx context.Context, old *invitation) error {
	revoked := slices.DeleteFunc(slices.Clone(a.secrets), func(s *secret) bool { return s.from != old })
	g := rt.NewGroup(a.w.Env, ctx)
	for _, s := range revoked {
		for _, wait := range slices.Compact([]time.Duration{0, s.delay}) {
			g.Go("try", func(ctx context.Context) error {
				err := a.w.Env.Sleep(ctx, wait)
				a.tryEverywhere(ctx, s)
				return err
			})
		}
	}
	return g.Wait()
}

func (a *account) tryEverywhere(ctx context.Context, s *secret) {
	nodes := len(a.w.Machines)
	_ = a.w.Env.Sleep(ctx, time.Microsecond) // the checker ignores requests at the very instant of a revocation
	_ = rt.Each(ctx, a.w.Env, "try", nodes, nodes, func(ctx context.Context, i int) error { return a.try(ctx, i, s) })
}

// reset invites the user through a random node.
func (a *account) reset(ctx context.Context) error {
	next, expires := &invitation{}, a.w.Env.Wall().Add(24*time.Hour).Truncate(time.Millisecond)
	err := a.call(ctx, a.anyNode(), func(ctx context.Context, s *bucket.Store) (err error) {
		next.token, err = s.Identities().Invitations.Create(ctx, identity.UserID(a.name),
			identity.InviteOptions{Expires: expires})
		return err
	})
	if err != nil {
		a.unacknowledged = append(a.unacknowledged, expires)
		return err
	}

	if a.latest != nil {
		a.latest.resetAt = a.w.Sched.Now()
	}
	a.latest = next
	a.addSecret(next, "invitation", func(ctx context.Context, s *bucket.Store) error {
		_, err := s.Identities().Invitations.Check(ctx, next.token)
		return err
	})
	return nil
}

// accept tries to accept the latest invitation with a new password. The node cancels the request after timeout.
func (a *account) accept(ctx context.Context, node int, timeout time.Duration) error {
	from, password := a.latest, a.addPassword(a.latest)
	from.passwords = append(from.passwords, password)
	return a.call(ctx, node, func(ctx context.Context, s *bucket.Store) error {
		ctx, cancel := a.w.Machines[node].Env.WithTimeout(ctx, timeout)
		defer cancel()
		wasOpen := from.bearer == ""
		login, err := s.Identities().Invitations.Accept(ctx, from.token, password.Name)
		a.w.Env.Sometimes("an acceptance lost the race for an invitation", wasOpen && from.bearer != "")
		if err == nil {
			password.worked = true
			from.bearer, err = a.addSession(from, s, login)
		}
		return err
	})
}

// callSignedIn runs a request at a random node, in the session that began with the acceptance of an invitation.
func (a *account) callSignedIn(ctx context.Context, from *invitation,
	f func(context.Context, *bucket.Store, *identity.Caller) error) error {
	return a.call(ctx, a.anyNode(), func(ctx context.Context, s *bucket.Store) error {
		c, err := s.Identities().ConsoleSessions.Authenticate(ctx, from.bearer)
		if err != nil {
			return err
		}
		return f(ctx, s, c)
	})
}

// changePassword acts as a thief who tries to keep the account while it is being reset.
func (a *account) changePassword(ctx context.Context, from *invitation) {
	a.pause(ctx, 2*a.roundTrip())
	err := a.callSignedIn(ctx, from, func(ctx context.Context, s *bucket.Store, c *identity.Caller) error {
		login, err := s.Identities().Passwords.Change(ctx, c, a.addPassword(from).Name)
		if err == nil {
			_, err = a.addSession(from, s, login)
		}
		return err
	})
	a.w.Env.Sometimes("a password was changed during a reset", err == nil)
}

// usePasskey adds a passkey, and sends one assertion to two nodes. It then removes the passkey or leaves that to
// the next reset. A fault may end this sequence at any step.
func (a *account) usePasskey(ctx context.Context) {
	device := securitykey.New(householdParty, a.name, a.latest.token)
	key := a.addSecret(a.latest, "passkey", func(ctx context.Context, s *bucket.Store) error {
		challenge := s.Identities().Passkeys.StartSignIn()
		_, err := s.Identities().Passkeys.SignIn(ctx, householdParty, device.Assert(challenge))
		return err
	})
	var added identity.Passkey
	var challenge []byte
	if a.callSignedIn(ctx, a.latest, func(ctx context.Context, s *bucket.Store, c *identity.Caller) (err error) {
		if challenge, err = s.Identities().Passkeys.StartRegistration(c, "phone"); err != nil {
			return err
		}
		if added, err = s.Identities().Passkeys.Add(ctx, c, householdParty, "phone",
			device.Register(challenge)); err != nil {
			return err
		}
		challenge = s.Identities().Passkeys.StartSignIn()
		return nil
	}) != nil {
		return
	}

	signIns := a.race(ctx, 2, func(_, node int) error {
		return a.call(ctx, node, func(ctx context.Context, s *bucket.Store) error {
			_, err := s.Identities().Passkeys.SignIn(ctx, householdParty, device.Assert(challenge))
			return err
		})
	})
	if signIns > 1 {
		a.report(check.UsedTwice, "two nodes accepted one assertion of %s", key.Name)
	}

	remove := func(ctx context.Context, s *bucket.Store, c *identity.Caller) error {
		return s.Identities().Passkeys.Remove(ctx, c, added.ID)
	}
	if a.rand.IntN(3) > 0 && a.callSignedIn(ctx, a.latest, remove) == nil {
		key.RevocationAcked = a.w.Sched.Now()
		a.w.Env.Sometimes("a passkey was used and removed", signIns > 0)
		a.tryEverywhere(ctx, key)
	}
}

// verify checks that the last invitation from the time of the faults leads to a working password, and that a new
// one does too. Old secrets are tried in between, because the new invitation would hide one that has returned.
func (a *account) verify(ctx context.Context) error {
	defer a.checkSecrets()
	var user identity.Key
	if err := a.call(ctx, a.anyNode(), func(ctx context.Context, s *bucket.Store) (err error) {
		user, err = s.Identities().Key(ctx, identity.UserID(a.name))
		return err
	}); err != nil {
		return fmt.Errorf("read %s: %w", a.name, err)
	}
	// Like any write with an unknown outcome, a reset may take effect after the one that was meant to repeat it.
	if !slices.ContainsFunc(a.unacknowledged, user.InvitedUntil.Equal) {
		if err := a.accept(ctx, a.anyNode(), householdTimeout); err != nil &&
			!errors.Is(err, identity.ErrInvitationUsed) {
			a.report(check.FailedAfterHealing, "repeat the acceptance: %v", err)
		}
		a.expectPasswordEverywhere(ctx)
		a.w.Env.Sometimes("the password of an interrupted acceptance worked", a.latest.bearer == "")
	}
	for _, s := range a.secrets {
		_ = a.try(ctx, a.anyNode(), s) // the replicas are equal, so one node stands for all
	}

	if err := errors.Join(a.reset(ctx), a.accept(ctx, a.anyNode(), householdTimeout)); err != nil {
		a.report(check.FailedAfterHealing, "accept a new invitation: %v", err)
	}
	a.expectPasswordEverywhere(ctx)
	return nil
}

// expectPasswordEverywhere requires every node to accept a password of the latest invitation. That it is the
// acknowledged one, and the same at all nodes, follows from checkSecrets.
func (a *account) expectPasswordEverywhere(ctx context.Context) {
	_ = a.w.Env.Sleep(ctx, table.LeaseDuration) // if ctx has ended, the requests fail too
	for node := range a.w.Machines {
		var results []error
		for _, password := range a.latest.passwords {
			results = append(results, a.try(ctx, node, password))
		}
		if !slices.Contains(results, nil) {
			a.report(check.ValidCredentialRefused, "no password works at node %d: %v", node, results)
		}
	}
}

// checkSecrets checks that no secret has outlived its revocation, and that no invitation has set two passwords.
func (a *account) checkSecrets() {
	winners := map[*invitation]*secret{}
	for _, s := range a.secrets {
		if s.RevocationAcked == 0 {
			s.RevocationAcked = s.from.resetAt
		}
		a.Violations = append(a.Violations, check.Credentials(&s.CredentialHistory, s.delay)...)

		if s.worked && slices.Contains(s.from.passwords, s) {
			if other := winners[s.from]; other != nil {
				a.report(check.UsedTwice, "one invitation set both %s and %s", other.Name, s.Name)
			}
			winners[s.from] = s
		}
	}
}
