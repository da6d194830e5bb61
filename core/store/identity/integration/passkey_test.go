package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/lib/passkey"
	"granary/core/store/identity"
	"granary/sim/sched"
	"granary/sim/securitykey"
)

const passkeyOwner identity.KeyID = "user/anna"

var homeParty = passkey.RelyingParty{ID: "home.example", Origin: "https://home.example"}

func newDevice(name string) *securitykey.Authenticator {
	return securitykey.New(homeParty, passkeyOwner.Name(), name)
}

// passkeyFixture is a cluster with a person who is signed in and has a passkey on her phone.
type passkeyFixture struct {
	*testCluster
	caller *identity.Caller
	phone  *securitykey.Authenticator
}

func newPasskeyFixture(t *testing.T, mutants ...string) *passkeyFixture {
	f := &passkeyFixture{testCluster: newTestCluster(t, 1, mutants...), phone: newDevice("phone")}
	f.must(0, func(ctx context.Context, s *identity.Store) error {
		_, err := s.CreateIdentity(ctx, identity.Key{ID: passkeyOwner})
		return err
	})
	f.must(0, f.resetAccount)
	f.expectError("the first passkey", f.addPasskey(f.phone.Register(f.startRegistration())), nil)
	f.run(time.Second)
	return f
}

func (f *passkeyFixture) expectError(subject string, got, want error) {
	f.t.Helper()
	if !errors.Is(got, want) {
		f.t.Fatalf("%s: got %v, want %v", subject, got, want)
	}
}

// resetAccount invites the person, and signs her in with a new password.
func (f *passkeyFixture) resetAccount(ctx context.Context, s *identity.Store) error {
	token, err := s.Invitations.Create(ctx, passkeyOwner,
		identity.InviteOptions{Expires: f.Machines[0].Env.Wall().Add(time.Hour)})
	if err != nil {
		return err
	}
	login, err := s.Invitations.Accept(ctx, token, "a long password")
	if err != nil {
		return err
	}
	return f.openSession(ctx, s, login)
}

func (f *passkeyFixture) openSession(ctx context.Context, s *identity.Store, login identity.Login) error {
	session, err := s.IssueSession(login.User, identity.Session{
		Use:     identity.UseConsole,
		Rule:    login.Rule,
		Expires: f.Machines[0].Env.Wall().Add(time.Hour),
	})
	if err == nil {
		f.caller, err = s.ConsoleSessions.Authenticate(ctx, session.Bearer())
	}
	return err
}

// startRegistration returns a challenge of node 0.
func (f *passkeyFixture) startRegistration() (challenge []byte) {
	f.must(0, func(_ context.Context, s *identity.Store) (err error) {
		challenge, err = s.Passkeys.StartRegistration(f.caller, "a device")
		return err
	})
	return challenge
}

// addPasskey completes a registration at node 1.
func (f *passkeyFixture) addPasskey(r passkey.Registration) error {
	return f.on(1, func(ctx context.Context, s *identity.Store) error {
		_, err := s.Passkeys.Add(ctx, f.caller, homeParty, "a device", r)
		return err
	})
}

func (f *passkeyFixture) listPasskeys() (all []identity.Passkey) {
	f.must(0, func(ctx context.Context, s *identity.Store) (err error) {
		all, err = s.Passkeys.List(ctx, f.caller)
		return err
	})
	return all
}

func (f *passkeyFixture) removeOldest() {
	id := f.listPasskeys()[0].ID
	f.must(0, func(ctx context.Context, s *identity.Store) error { return s.Passkeys.Remove(ctx, f.caller, id) })
}

func (f *passkeyFixture) startSignIn(node int) (challenge []byte) {
	f.must(node, func(_ context.Context, s *identity.Store) error {
		challenge = s.Passkeys.StartSignIn()
		return nil
	})
	return challenge
}

// sendAssertion sends an assertion to several nodes at once.
func (f *passkeyFixture) sendAssertion(a passkey.Assertion, nodes ...int) []error {
	return f.runOnNodes(nodes, func(ctx context.Context, s *identity.Store) error {
		login, err := s.Passkeys.SignIn(ctx, homeParty, a)
		if err != nil {
			return err
		}
		return f.openSession(ctx, s, login)
	})
}

// signIn starts a sign-in at node 1, and completes it at node 2.
func (f *passkeyFixture) signIn(device *securitykey.Authenticator) error {
	return f.sendAssertion(device.Assert(f.startSignIn(1)), 2)[0]
}

func TestPasskeyAssertionWorksOnce(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("passkey: a challenge can be redeemed twice") {
		f := newPasskeyFixture(t, mutant)
		a := f.phone.Assert(f.startSignIn(0))
		errs := slices.DeleteFunc(f.sendAssertion(a, 0, 1, 1, 2),
			func(err error) bool { return errors.Is(err, passkey.ErrChallenge) })
		if once := slices.Equal(errs, []error{nil}); once != (mutant == "") {
			t.Errorf("with mutant %q, the results that are no refusals: %v", mutant, errs)
		}

		f.Crash(f.Machines[0])
		f.expectError("a replay while the issuer is down", f.sendAssertion(a, 1)[0], passkey.ErrChallenge)
		f.expectError("a sign-in while a node is down", f.signIn(f.phone), nil)
		f.Boot(f.Machines[0])
		f.run(20 * time.Second)
		f.expectError("a new challenge", f.sendAssertion(f.phone.Assert(f.startSignIn(0)), 1)[0], nil)
		f.expectError("a replay after a restart", f.sendAssertion(a, 1)[0], passkey.ErrChallenge)
	}
}

func TestPasskeyChallenges(t *testing.T) {
	f, laptop := newPasskeyFixture(t), newDevice("laptop")
	f.expectError("registration without the password", f.addPasskey(laptop.Register(f.startSignIn(0))),
		passkey.ErrChallenge)
	used, unused := f.startRegistration(), f.startRegistration()
	f.expectError("registration", f.addPasskey(laptop.Register(used)), nil)
	f.expectError("a second registration", f.addPasskey(newDevice("tablet").Register(used)), passkey.ErrChallenge)
	f.expectError("sign-in", f.signIn(laptop), nil)
	f.expectError("another session", f.addPasskey(newDevice("tablet").Register(unused)), passkey.ErrChallenge)

	challenge := f.startSignIn(1)
	for i := 0; i < len(challenge); i += 8 {
		altered := slices.Clone(challenge)
		altered[i] ^= 1
		f.expectError("an altered challenge", f.sendAssertion(laptop.Assert(altered), 2)[0], passkey.ErrChallenge)
		f.expectError("a short challenge", f.sendAssertion(laptop.Assert(challenge[:i]), 2)[0], passkey.ErrChallenge)
	}

	// The attempts of a stranger do not count against the person's limit.
	stranger := newDevice("stranger")
	stranger.CredentialID = laptop.CredentialID
	for range passkey.RedemptionsMax - 1 {
		f.expectError("a wrong key", f.signIn(stranger), passkey.ErrInvalid)
		f.expectError("within the limit", f.signIn(laptop), nil)
	}
	f.expectError("beyond the limit", f.signIn(laptop), passkey.ErrTooFrequent)
	f.run(passkey.ChallengeLifetime)
	f.expectError("an expired challenge", f.sendAssertion(laptop.Assert(challenge), 2)[0], passkey.ErrChallenge)
	f.expectError("after a pause", f.signIn(laptop), nil)
}

// The reset starts at each step of a registration at another node.
func TestResetRemovesConcurrentPasskey(t *testing.T) {
	f := newPasskeyFixture(t)
	var added, refused bool
	for lead := -60 * time.Millisecond; lead <= 60*time.Millisecond; lead += 10 * time.Millisecond {
		device, caller := newDevice(lead.String()), f.caller
		r := device.Register(f.startRegistration())
		errs := f.runOnNodes([]int{1, 2}, func(ctx context.Context, s *identity.Store) error {
			if m := f.Machines[2]; s == m.Node.Identities() {
				return errors.Join(m.Env.Sleep(ctx, time.Second+lead), f.resetAccount(ctx, s))
			}
			slept := f.Machines[1].Env.Sleep(ctx, time.Second)
			_, err := s.Passkeys.Add(ctx, caller, homeParty, "a device", r)
			return errors.Join(slept, err)
		})
		f.expectError("the reset", errs[1], nil)
		added, refused = added || errs[0] == nil, refused || errors.Is(errs[0], identity.ErrDenied)
		f.expectError("sign-in after the reset", f.signIn(device), identity.ErrNoSuchPasskey)
		if left := f.listPasskeys(); len(left) > 0 {
			t.Fatalf("with a lead of %v, the reset has left %v", lead, left)
		}
	}
	if !added || !refused {
		t.Errorf("the race had only one outcome: added %t, refused %t", added, refused)
	}
}

// A node that has missed the removal refuses the passkey, although it still holds its lease.
func TestRemovedPasskeyIsRefusedAtOnce(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("passkey: the local copy decides") {
		f := newPasskeyFixture(t, mutant)
		f.expectError("before the removal", f.signIn(f.phone), nil)
		f.expectError("the partition", f.Net.Model().Cut(f.Machines[0].Name, f.Machines[2].Name), nil)
		f.removeOldest()
		if err := f.signIn(f.phone); errors.Is(err, identity.ErrNoSuchPasskey) != (mutant == "") {
			t.Errorf("with mutant %q: %v", mutant, err)
		}
	}
}

func TestPasskeyLimits(t *testing.T) {
	f := newPasskeyFixture(t)
	for _, name := range []string{" ", "a\nb", strings.Repeat("a", 65)} {
		_, err := f.Machines[0].Node.Identities().Passkeys.StartRegistration(f.caller, name)
		f.expectError(name, err, identity.ErrInvalidKey)
	}

	// Concurrent registrations are all kept.
	var pending []passkey.Registration
	for i := range identity.PasskeysMax {
		pending = append(pending, newDevice(fmt.Sprint(i)).Register(f.startRegistration()))
	}
	errs := f.runOnNodes(slices.Repeat([]int{0, 1, 2}, 3), func(ctx context.Context, s *identity.Store) error {
		r := pending[0]
		pending = pending[1:]
		_, err := s.Passkeys.Add(ctx, f.caller, homeParty, "a device", r)
		return err
	})
	f.expectError("concurrent registrations", errors.Join(errs...), nil)
	f.expectError("one too many", f.addPasskey(pending[0]), identity.ErrTooMany)

	f.removeOldest()
	f.expectError("a removed passkey", f.addPasskey(f.phone.Register(f.startRegistration())), passkey.ErrInvalid)
	f.expectError("a replacement", f.addPasskey(newDevice("new").Register(f.startRegistration())), nil)
}

func TestPasskeysFollowTheirUser(t *testing.T) {
	f := newPasskeyFixture(t)
	step := func(name string, want error, change func(context.Context, *identity.Store) error) {
		t.Helper()
		f.must(2, change)
		f.expectError(name, f.signIn(f.phone), want)
	}
	var backup []identity.BackupEntry
	step("a new password", nil, func(ctx context.Context, s *identity.Store) (err error) {
		if _, err = s.Passwords.Change(ctx, f.caller, "another password"); err == nil {
			backup, err = s.Backup.ListEntries()
		}
		return err
	})
	step("a disabled user", identity.ErrDenied, func(ctx context.Context, s *identity.Store) error {
		_, err := s.UpdateIdentity(ctx, passkeyOwner, func(k *identity.Key) error { k.Disabled = true; return nil })
		return err
	})
	step("a deleted user", identity.ErrNoSuchPasskey, func(ctx context.Context, s *identity.Store) error {
		return s.DeleteKey(ctx, passkeyOwner)
	})
	f.run(time.Second)
	f.expectError("the stored passkey", f.expectCopies(identity.KeyID(f.phone.CredentialID), 0), nil)
	step("a restored user", nil, func(ctx context.Context, s *identity.Store) error {
		return s.Backup.RestoreKey(ctx, passkeyOwner, backup[0].Row)
	})
}
