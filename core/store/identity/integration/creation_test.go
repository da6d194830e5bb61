package integration

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/store/identity"
	"granary/core/store/table"
	"granary/sim/sched"
)

// raceCreations creates an identity at node 0, and with other settings at node 1. If cutAfter is not zero, node 0 is
// cut off after that time, and the second creation follows the end of the first. The row must have the settings of at
// most one of them, and of any that has succeeded.
func (tc *testCluster) raceCreations(id identity.KeyID, cutAfter time.Duration) error {
	const document = `{"Statement":{"Effect":"Allow","Action":"s3:*","Resource":"*"}}`
	settings := [2]identity.Key{{ID: id, Policy: document, ReuseName: true}, {ID: id, Name: "second", ReuseName: true}}
	var errs [2]error
	create := func(ctx context.Context, s *identity.Store) error {
		i := 1
		if s == tc.Machines[0].Node.Identities() {
			i = 0
		}
		_, errs[i] = s.CreateIdentity(ctx, settings[i])
		return nil
	}

	if cutAfter == 0 {
		tc.runOnNodes([]int{0, 1}, create)
	} else {
		restore := tc.Machines[0].Node.Tables().StoreLocallyFirstForTest()
		defer restore()
		tc.Env.Go("cut", func() {
			_ = tc.Env.Sleep(tc.Env.Background(), cutAfter)
			_ = tc.Net.Model().Isolate(tc.Machines[0].Name)
		})
		tc.on(0, create)
		tc.run(cutAfter)
		tc.on(1, create)
		tc.Net.Model().ClearFaults()
	}
	tc.run(table.LeaseDuration)

	k, err := tc.Machines[2].Node.Identities().LocalKey(id)
	hasFirst, hasSecond := k.Policy != "", k.Name != ""
	if (hasFirst && hasSecond) || (errs[0] == nil && !hasFirst) || (errs[1] == nil && !hasSecond) {
		err = fmt.Errorf("%s, cut after %v: it has the policy %q and the name %q after %v", id, cutAfter, k.Policy,
			k.Name, errs)
	}

	// Whatever has happened, a deletion frees the name.
	tc.withAccount(2, func(a accountTest) {
		if err := a.DeleteKey(a.ctx, id); !errors.Is(err, identity.ErrNoSuchKey) {
			a.expect(nil)(nil, err)
		}
	})
	return err
}

// Two creations of one name never merge their settings, even if the first has failed. Each name is used several times,
// so the later rounds replace a deleted row.
func TestCreationsDoNotMerge(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("identity: creations merge") {
		w := newTestCluster(t, 0, mutant)
		var failures []error
		for _, id := range []identity.KeyID{"user/anna", "role/ci"} {
			for _, cutAfter := range []time.Duration{0, 15, 35, 55, 75, 95, 115, 135, 155} {
				failures = append(failures, w.raceCreations(id, cutAfter*time.Millisecond))
			}
			w.withAccount(1, func(a accountTest) {
				a.create(identity.Key{ID: id, CreateBuckets: true, ReuseName: true})
			})
		}
		if err := errors.Join(failures...); (err == nil) != (mutant == "") {
			t.Errorf("with mutant %q: %v", mutant, err)
		}
	}
}
