package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/lib/crdt"
	"granary/core/rt"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

// A replica loses power after it has stored a K2V value, which the coordinator then writes at another. The item is
// updated many times, and finally deleted, while that replica is off. No request fails, so it must stay deleted.
func TestRetriedValueStaysDeleted(t *testing.T) {
	testtier.SkipSlow(t)
	for _, mutant := range sched.MutantsToTest("k2v: a retry is not marked") {
		if returned := retriedValueReturns(t, mutant); returned != (mutant != "") {
			t.Errorf("mutant %q: the value has returned: %v", mutant, returned)
		}
	}
}

// retriedValueReturns runs the history of TestRetriedValueStaysDeleted, and reports whether the item then has a value.
func retriedValueReturns(t *testing.T, mutant string) (returned bool) {
	var w *testWorld
	var victim *world.Machine
	o := world.DefaultOptions(1,
		netsim.UniformTopology("four", 4, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{}))
	o.Gateways = []string{"d1"}
	o.Intercept = func(ctx context.Context, from rt.NodeID, _ *world.Machine, method string,
		handle func(context.Context) error) error {
		if method == "k2v.merge" && victim == nil {
			victim = w.Machines[slices.IndexFunc(w.Machines, func(m *world.Machine) bool { return m.ID == from })]
			w.Sched.After(0, func() { w.Crash(victim) })
		}
		if method == "k2v.merge" && from == victim.ID && victim.Boots() == 1 {
			return errors.New("the request is lost")
		}
		return handle(ctx)
	}
	w, c := withBucket(t, o, mutant)
	w.mustRun(t, 5*time.Second)

	items := c.from(3).itemsOfPhotos()
	w.runAsClient(t, func(ctx context.Context) error {
		token, err := items.Insert(ctx, "p", "s", "", []byte("first"))
		for i := 0; i < crdt.SupersededMax+44 && err == nil; i++ {
			token, err = items.Insert(ctx, "p", "s", token, fmt.Append(nil, i))
		}
		if err != nil {
			return err
		}
		_, err = items.Insert(ctx, "p", "s", token, nil)
		return err
	})

	w.mustRun(t, time.Minute) // until no request with an earlier state of the item can reach the victim
	c.bootAndWait(victim)
	w.mustRun(t, 2*time.Minute)
	w.runAsClient(t, func(ctx context.Context) error {
		item, err := items.Read(ctx, "p", "s")
		for _, value := range item.Values {
			returned = returned || value != nil
		}
		return err
	})
	return returned
}
