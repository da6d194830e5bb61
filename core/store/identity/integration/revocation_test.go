package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/store/identity"
	"granary/core/store/table"
	"granary/sim/sched"
)

// revocation is one way to end the access key or the admin token of a user, or both.
type revocation struct {
	name               string
	endsKey, endsToken bool
	// ofUser is set if it also ends what a lagging node issues to the user within the lease.
	ofUser bool
	run    func(context.Context, *identity.Store, *revocationCase) error
}

func disableIdentity(ctx context.Context, s *identity.Store, id identity.KeyID) error {
	_, err := s.UpdateIdentity(ctx, id, func(k *identity.Key) error { k.Disabled = true; return nil },
		identity.FieldDisabled)
	return err
}

var revocations = []revocation{
	{
		name:    "delete the key",
		endsKey: true,
		run: func(ctx context.Context, s *identity.Store, c *revocationCase) error {
			return s.DeleteKey(ctx, c.key.ID)
		},
	},
	{
		name:    "disable the key",
		endsKey: true,
		run: func(ctx context.Context, s *identity.Store, c *revocationCase) error {
			return disableIdentity(ctx, s, c.key.ID)
		},
	},
	{
		name:    "rotate the key",
		endsKey: true,
		run: func(ctx context.Context, s *identity.Store, c *revocationCase) error {
			_, err := s.RotateKey(ctx, c.key.ID, 0)
			return err
		},
	},
	{
		name:      "delete the token",
		endsToken: true,
		run: func(ctx context.Context, s *identity.Store, c *revocationCase) error {
			if err := c.Machines[0].Node.Buckets().CatchUp(ctx); err != nil { // as the admin API does
				return err
			}
			return s.AdminTokens.Delete(ctx, c.user.Name())
		},
	},
	{
		name:      "leave the group",
		endsToken: true,
		ofUser:    true,
		run: func(ctx context.Context, s *identity.Store, c *revocationCase) error {
			_, err := s.UpdateIdentity(ctx, c.user, func(k *identity.Key) error { k.Groups = nil; return nil })
			return err
		},
	},
	{
		name:      "delete the user",
		endsKey:   true,
		endsToken: true,
		ofUser:    true,
		run: func(ctx context.Context, s *identity.Store, c *revocationCase) error {
			return s.DeleteKey(ctx, c.user)
		},
	},
	{
		name:      "disable the user",
		endsKey:   true,
		endsToken: true,
		ofUser:    true,
		run: func(ctx context.Context, s *identity.Store, c *revocationCase) error {
			return disableIdentity(ctx, s, c.user)
		},
	},
	{
		name:      "revoke what was issued",
		endsKey:   true,
		endsToken: true,
		ofUser:    true,
		run: func(ctx context.Context, s *identity.Store, c *revocationCase) error {
			return s.RevokeIssued(ctx, c.user)
		},
	},
}

// revocationSchedules order three events and the pauses between them: node 1 issues the credentials, node 0 starts to
// revoke them, and node 0 is cut off. A round trip takes 20 ms.
var revocationSchedules = []string{
	"issue revoke",
	"cut issue revoke",
	"issue 1s cut revoke",
	"issue 1s revoke 25ms cut",
	"issue 1s revoke 45ms cut",
	"revoke 8s cut issue",
}

// revocationCase is one run of a revocation, with a user of its own.
type revocationCase struct {
	*testCluster
	revocation
	user   identity.KeyID
	key    identity.Key
	secret string // of the admin token
}

// issue creates the credentials at node 1.
func (c *revocationCase) issue() {
	c.must(1, func(ctx context.Context, s *identity.Store) (err error) {
		c.key, err = s.PutKey(ctx, identity.Key{Parent: c.user})
		if err != nil && !errors.Is(err, identity.ErrNoSuchKey) { // the user may have been deleted
			return err
		}
		_, c.secret, err = s.AdminTokens.Create(ctx,
			identity.AdminToken{Name: c.user.Name(), Owner: identity.TokenOwner{User: c.user}})
		return err
	})
}

// revoke makes two attempts, as an operator would, and reports whether one said that the credentials are gone.
func (c *revocationCase) revoke(ctx context.Context, s *identity.Store) bool {
	for range 2 {
		err := c.revocation.run(ctx, s, c)
		if err == nil || errors.Is(err, identity.ErrNoSuchKey) || errors.Is(err, identity.ErrNoSuchToken) {
			return true
		}
	}
	return false
}

// play follows a schedule, and compares what node 1 accepts a lease after the revocation with what it promises.
func (c *revocationCase) play(schedule string) error {
	revoker := c.Machines[0]
	revoker.Node.Tables().StoreLocallyFirstForTest() // so that the second attempt finds what the first has left
	var isCut, finished, revoked bool
	setCut := func(cut bool) {
		change := c.Net.Model().EndIsolation
		if cut {
			change = c.Net.Model().Isolate
		}
		if cut == isCut {
			return
		}
		if err := change(revoker.Name); err != nil {
			c.t.Fatal(err)
		}
		isCut = cut
		if !cut {
			c.testCluster.run(5 * time.Second)
		}
	}
	defer setCut(false)
	start := func() {
		finished = false
		revoker.Env.Go("revoke", func() {
			revoked = c.revoke(revoker.Env.Background(), revoker.Node.Identities())
			finished = true
		})
	}
	await := func() {
		if err := c.Sched.RunUntil(10*time.Minute, func() bool { return finished }); err != nil {
			c.t.Fatal(err)
		}
	}

	events := map[string]func(){"issue": c.issue, "revoke": start, "cut": func() { setCut(true) }}
	for _, step := range strings.Fields(schedule) {
		if pause, err := time.ParseDuration(step); err == nil {
			c.testCluster.run(pause)
		} else {
			events[step]()
		}
	}
	await()
	if !revoked {
		setCut(false)
		start()
		await()
	}
	if !revoked {
		c.t.Fatalf("%s, %s: it fails in a healthy cluster", c.name, schedule)
	}

	c.testCluster.run(table.LeaseDuration)
	return c.on(1, c.checkCredentials)
}

func (c *revocationCase) checkCredentials(ctx context.Context, s *identity.Store) error {
	signer, errKey := s.FindSigner(ctx, c.key.ID, "")
	if errKey == nil {
		_, errKey = s.ResolveCaller(ctx, signer, c.key.Secret)
	}
	_, errToken := s.AdminTokens.Authenticate(c.secret)
	if (errKey != nil) != c.endsKey || (errToken != nil) != c.endsToken {
		return fmt.Errorf("the key gets %v, and the token %v", errKey, errToken)
	}
	return nil
}

// Once a revocation has succeeded, or has reported that there is nothing to revoke, its credentials stop working at the
// other nodes, and no others do. That holds whenever the revoking node is cut off, although its lease still lasts.
func TestRevocationsAtNodeThatIsCutOff(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("identity: a reset trusts the lease") {
		w := newTestCluster(t, 0, mutant)
		admins := []identity.KeyID{"group/admins"}
		w.withAccount(1, func(a accountTest) { a.create(identity.Key{ID: admins[0], Scope: identity.AdminScope}) })

		var failures []error
		for i, r := range revocations {
			for j, schedule := range revocationSchedules {
				if strings.HasPrefix(schedule, "revoke") && !r.ofUser {
					continue
				}
				c := revocationCase{testCluster: w, revocation: r, user: identity.UserID(fmt.Sprintf("u%d-%d", i, j))}
				w.withAccount(1, func(a accountTest) { a.create(identity.Key{ID: c.user, Groups: admins}) })
				if err := c.play(schedule); err != nil {
					failures = append(failures, fmt.Errorf("%s, %s: %w", r.name, schedule, err))
				}
			}
		}
		if err := errors.Join(failures...); (err == nil) != (mutant == "") {
			t.Errorf("with mutant %q: %v", mutant, err)
		}
	}
}

// A request can be authorized long before it stores its key. If the session has ended in between, the key must not
// survive the revocation, nor belong to a new user of the same name.
func TestSlowRequestIssuesNoKey(t *testing.T) {
	interruptions := []func(accountTest){
		func(a accountTest) {
			a.invite(identity.InviteOptions{})
			a.expect(nil)(nil, a.RevokeIssued(a.ctx, invitee))
		},
		func(a accountTest) {
			a.expect(nil)(nil, a.DeleteKey(a.ctx, invitee))
			a.create(identity.Key{ID: invitee, ReuseName: true})
		},
	}
	for _, mutant := range sched.MutantsToTest("identity: a new key is not confirmed") {
		newTestCluster(t, 0, mutant).withAccount(0, func(a accountTest) {
			a.create(identity.Key{ID: invitee})
			for i, interrupt := range interruptions {
				c := a.enroll(identity.InviteOptions{})
				a.expect(nil)(a.IssueKey(a.ctx, c, identity.Key{Parent: invitee}))
				interrupt(a)
				k, err := a.IssueKey(a.ctx, c, identity.Key{Parent: invitee})
				left, _ := a.Children(invitee)
				refused := errors.Is(err, identity.ErrDenied) && k.Secret == "" && len(left) == 0
				if refused != (mutant == "") {
					t.Errorf("with mutant %q, interruption %d: %v, and the keys %v remain", mutant, i, err, left)
				}
			}
		})
	}
}
