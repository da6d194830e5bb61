package identity_test

import (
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
		_, err := a.ConsoleCaller(a.ctx, bearer)
		survives = err == nil
	})
	return survives
}
