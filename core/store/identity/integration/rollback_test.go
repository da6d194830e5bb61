package integration

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/store/identity"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

// credentials are one of each kind of credential that a restore could affect.
type credentials struct {
	session, invitation string
	key                 identity.Key
}

func (a accountTest) issueCredentials() (c credentials) {
	a.create(identity.Key{ID: invitee})
	login, err := a.Invitations.Accept(a.ctx, a.invite(identity.InviteOptions{}), goodPassword)
	session, errIssue := a.IssueSession(login.User,
		identity.Session{Use: identity.UseConsole, Rule: login.Rule, Expires: a.env.Wall().Add(time.Hour)})
	c.session = session.Bearer()

	var errKey, errInvite error
	c.key, errKey = a.PutKey(a.ctx, identity.Key{Name: "backup", Parent: invitee})
	a.create(identity.Key{ID: "user/ben"})
	c.invitation, errInvite = a.Invitations.Create(a.ctx, "user/ben",
		identity.InviteOptions{Expires: a.env.Wall().Add(time.Hour)})
	a.expect(nil)(nil, errors.Join(err, errIssue, errKey, errInvite))
	return c
}

// awaitAnswer repeats a request for as long as the node is unavailable, and returns its first answer.
func (a accountTest) awaitAnswer(request func() error) (err error) {
	for range 600 {
		if err = request(); !errors.Is(err, quorum.ErrUnavailable) || a.env.Sleep(a.ctx, 50*time.Millisecond) != nil {
			break
		}
	}
	return err
}

// After a restore, the very first answers of the node refuse the sessions and invitations of the snapshot, unless
// other replicas know better. Access keys and passwords work in either case.
func TestRestoreEndsSessionsAndInvitations(t *testing.T) {
	testtier.SkipSlow(t)
	for _, test := range []struct {
		name          string
		nodes         int
		othersAreLost bool
		wantEnded     bool
		mutants       []string
	}{
		{name: "single node", nodes: 1, wantEnded: true, mutants: []string{"restore: invitations stay open"}},
		{
			name:          "last survivor",
			nodes:         3,
			othersAreLost: true,
			wantEnded:     true,
			mutants:       []string{"restore: sessions work until they are ended"},
		},
		{name: "one node of three", nodes: 3},
	} {
		for _, mutant := range sched.MutantsToTest(test.mutants...) {
			o := world.DefaultOptions(1, netsim.UniformTopology("town", test.nodes, 1,
				netsim.Path{Delay: time.Millisecond}, netsim.Path{}))
			if o.Replicas = test.nodes; mutant != "" {
				o.Sched.Mutants = []string{mutant}
			}
			err := formTestCluster(t, o).checkRestore(test.othersAreLost, test.wantEnded)
			if (err != nil) != (mutant != "") {
				t.Errorf("%s, with mutant %q: %v", test.name, mutant, err)
			}
		}
	}
}

func (tc *testCluster) checkRestore(othersAreLost, wantEnded bool) (failure error) {
	var c credentials
	tc.withAccount(0, func(a accountTest) { c = a.issueCredentials() })
	tc.run(5 * time.Second)
	snapshot, others := tc.Machines[0].Backup(), tc.Machines[1:]
	if othersAreLost {
		for _, m := range others {
			tc.Destroy(m)
		}
	}
	if err := tc.RestoreSnapshot(tc.Machines[0], snapshot); err != nil {
		tc.t.Fatal(err)
	}

	tc.withAccount(0, func(a accountTest) {
		for i := 0; i < len(others) && othersAreLost; i++ {
			a.expect(nil)(nil, tc.Machines[0].Node.Cluster().MarkNodeLost(a.ctx, others[i].ID))
		}
		check := func(subject string, want error, request func() error) {
			if err := a.awaitAnswer(request); !errors.Is(err, want) {
				failure = errors.Join(failure, fmt.Errorf("%s: got error %v, want %v", subject, err, want))
			}
		}
		var wantSession, wantInvitation error
		if wantEnded {
			wantSession, wantInvitation = identity.ErrInvalidSession, identity.ErrInvalidInvitation
		}
		check("session", wantSession, func() error {
			_, err := a.ConsoleSessions.Authenticate(a.ctx, c.session)
			return err
		})
		check("invitation", wantInvitation,
			func() error { _, err := a.Invitations.Check(a.ctx, c.invitation); return err })
		check("access key", nil, func() error {
			signer, err := a.FindSigner(a.ctx, c.key.ID, "")
			if err == nil {
				_, err = a.ResolveCaller(a.ctx, signer, c.key.Secret)
			}
			return err
		})
		a.openSession(a.signIn(goodPassword))
	})
	return failure
}
