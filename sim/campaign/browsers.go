package campaign

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
	"granary/sim/check"
)

// sessionsRareStates lists the rare states that the fixed seeds of the sessions topic must reach.
var sessionsRareStates = []string{"the use of a session was recorded", "a session still worked after its sign-out",
	"a sign-out failed", "a user was disabled and enabled", "a user signed out everywhere"}

// drawSessions fills in a plan with the cluster and the faults of a household, in which people sign in and out.
func (p *Plan) drawSessions(stream func(uint64) *rand.Rand) {
	p.drawHousehold(stream)
	p.Config.Household = Household{Browsers: 4}
}

const browserPassword = "three green bicycles"

// browsers is the workload of a person who signs in and out in many browsers, while a thief keeps using copies of all
// sessions at random nodes. Most people finally end all their sessions in one of three ways.
type browsers struct {
	householdClient
	sessions []*browserSession
	endedAll bool // an attempt to end all sessions has begun
}

// browserSession is a console session with the S3 credentials of a presigned URL.
type browserSession struct {
	check.CredentialHistory
	console, s3 identity.Credentials
}

func (b *browsers) user() identity.KeyID { return identity.UserID(b.name) }

func (b *browsers) prepare(ctx context.Context) error {
	return b.retrySetup(ctx, func() error {
		return b.call(ctx, b.anyNode(), func(ctx context.Context, s *bucket.Store) error {
			if err := ensureIdentity(ctx, s, identity.Key{ID: b.user()}); err != nil {
				return err
			}
			token, err := s.Identities().Invitations.Create(ctx, b.user(),
				identity.InviteOptions{Expires: b.w.Env.Wall().Add(24 * time.Hour)})
			if err == nil {
				_, err = s.Identities().Invitations.Accept(ctx, token, browserPassword)
			}
			return err
		})
	})
}

func (b *browsers) run(ctx context.Context) error {
	g := rt.NewGroup(b.w.Env, ctx)
	g.Go("person", func(ctx context.Context) error {
		for b.pause(ctx, 3*time.Second) {
			session, err := b.signIn(ctx)
			if err == nil && b.rand.IntN(3) > 0 {
				g.Go("sign out", func(ctx context.Context) error { return b.signOut(ctx, session) })
			}
			if len(b.sessions) > 3 && b.rand.IntN(8) == 0 {
				return b.endAll(ctx)
			}
		}
		return nil
	})
	for b.pause(ctx, time.Second) {
		if len(b.sessions) > 0 {
			g.Go("thief", func(ctx context.Context) error {
				b.try(ctx, b.anyNode(), pick(b.rand, b.sessions), false)
				return nil
			})
		}
	}
	return g.Wait()
}

func (b *browsers) signIn(ctx context.Context) (*browserSession, error) {
	session := &browserSession{}
	err := b.call(ctx, b.anyNode(), func(ctx context.Context, s *bucket.Store) error {
		ids := s.Identities()
		login, err := ids.Passwords.SignIn(ctx, b.name, browserPassword, "")
		if err != nil {
			return err
		}
		if session.console, err = ids.ConsoleSessions.Open(login, ""); err != nil {
			return err
		}
		c, err := ids.ConsoleSessions.Authenticate(ctx, session.console.Bearer())
		if err == nil {
			session.s3, err = ids.ConsoleSessions.DeriveS3Session(c, c.Session.Expires)
		}
		return err
	})
	if err == nil {
		session.Name = fmt.Sprintf("session %d of %s", len(b.sessions), b.name)
		b.sessions = append(b.sessions, session)
	}
	return session, err
}

// try presents both credentials of a session to a node, and records the outcomes.
func (b *browsers) try(ctx context.Context, node int, session *browserSession, mustAnswer bool) {
	console := func(ctx context.Context, s *bucket.Store) error {
		_, err := s.Identities().ConsoleSessions.Authenticate(ctx, session.console.Bearer())
		return err
	}
	s3 := func(ctx context.Context, s *bucket.Store) error {
		signer, err := s.Identities().FindSigner(ctx, session.s3.ID, session.s3.Token)
		if err == nil {
			_, err = s.Identities().ResolveCaller(ctx, signer, session.s3.Secret)
		}
		return err
	}

	for _, present := range []storeCall{console, s3} {
		start := b.w.Sched.Now()
		err := b.call(ctx, node, present)
		denied := errors.Is(err, identity.ErrDenied) || errors.Is(err, identity.ErrInvalidSession) ||
			errors.Is(err, identity.ErrSessionExpired)
		session.Uses = append(session.Uses, check.CredentialUse{
			Node:           node,
			Start:          start,
			End:            b.w.Sched.Now(),
			UnnoticedPause: b.w.Machines[node].UnnoticedPause(start),
			Succeeded:      err == nil,
			Denied:         denied,
			MustAnswer:     mustAnswer,
		})
		b.w.Env.Sometimes("a session still worked after its sign-out",
			err == nil && session.RevocationAcked != 0 && start > session.RevocationAcked)
	}
}

func (b *browsers) tryEverywhere(ctx context.Context, session *browserSession, mustAnswer bool) error {
	nodes := len(b.w.Machines)
	return rt.Each(ctx, b.w.Env, "try", nodes, nodes, func(ctx context.Context, i int) error {
		b.try(ctx, i, session, mustAnswer)
		return nil
	})
}

// revoke runs a request that must end the given sessions, and reports whether it was acknowledged.
func (b *browsers) revoke(ctx context.Context, node int, sessions []*browserSession, request storeCall) bool {
	for _, session := range sessions {
		if session.RevocationBegan == 0 {
			session.RevocationBegan = b.w.Sched.Now()
		}
	}
	if b.call(ctx, node, request) != nil {
		b.w.Env.Sometimes("a sign-out failed", true)
		return false
	}
	for _, session := range sessions {
		if session.RevocationAcked == 0 {
			session.RevocationAcked = b.w.Sched.Now()
		}
	}
	return true
}

// signedIn returns a request that runs in a session.
func (session *browserSession) signedIn(f func(context.Context, *identity.Store, *identity.Caller) error) storeCall {
	return func(ctx context.Context, s *bucket.Store) error {
		c, err := s.Identities().ConsoleSessions.Authenticate(ctx, session.console.Bearer())
		if err != nil {
			return err
		}
		return f(ctx, s.Identities(), c)
	}
}

// signOut ends one session while the thief uses it at two other nodes, and tries it as soon as it must have ended.
func (b *browsers) signOut(ctx context.Context, session *browserSession) error {
	end := session.signedIn(func(ctx context.Context, s *identity.Store, c *identity.Caller) error {
		return s.ConsoleSessions.End(ctx, c)
	})
	b.race(ctx, min(3, len(b.w.Machines)), func(i, node int) error {
		if i == 0 {
			b.revoke(ctx, node, []*browserSession{session}, end)
		} else {
			b.try(ctx, node, session, false)
		}
		return nil
	})
	if err := b.w.Env.Sleep(ctx, table.LeaseDuration+time.Microsecond); err != nil {
		return err
	}
	return b.tryEverywhere(ctx, session, false)
}

// endAll is the person's last step, because a request that fails may still end any later session.
func (b *browsers) endAll(ctx context.Context) error {
	setDisabled := func(disabled bool) storeCall {
		return func(ctx context.Context, s *bucket.Store) error {
			_, err := s.Identities().UpdateIdentity(ctx, b.user(),
				func(k *identity.Key) error { k.Disabled = disabled; return nil })
			return err
		}
	}
	session, err := b.signIn(ctx)
	if err != nil {
		return nil // the sessions stay valid, which is checked too
	}

	b.endedAll = true
	switch b.rand.IntN(3) {
	case 0:
		ok := b.revoke(ctx, b.anyNode(), b.sessions, setDisabled(true)) &&
			b.call(ctx, b.anyNode(), setDisabled(false)) == nil
		b.w.Env.Sometimes("a user was disabled and enabled", ok)
	case 1:
		ok := b.revoke(ctx, b.anyNode(), b.sessions,
			session.signedIn(func(ctx context.Context, s *identity.Store, c *identity.Caller) error {
				_, err := s.RotateKey(ctx, c.ID(), 0)
				return err
			}))
		b.w.Env.Sometimes("a user signed out everywhere", ok)
	default:
		b.revoke(ctx, b.anyNode(), b.sessions,
			session.signedIn(func(ctx context.Context, s *identity.Store, c *identity.Caller) error {
				_, err := s.Passwords.Change(ctx, c, "four red bicycles")
				return err
			}))
	}
	if err := b.w.Env.Sleep(ctx, table.LeaseDuration+time.Microsecond); err != nil {
		return err
	}
	return b.tryEverywhere(ctx, session, false)
}

// verify checks that the person can sign in, and that exactly the sessions that nobody has ended work at every node.
func (b *browsers) verify(ctx context.Context) error {
	if !b.endedAll {
		if _, err := b.signIn(ctx); err != nil {
			b.report(check.FailedAfterHealing, "sign in: %v", err)
		}
	}
	for _, session := range b.sessions {
		if err := b.tryEverywhere(ctx, session, true); err != nil {
			return err
		}
		b.Violations = append(b.Violations, check.Credentials(&session.CredentialHistory, table.LeaseDuration)...)
	}
	return nil
}
