package integration

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/rt"
	"granary/sim/sched"
	"granary/sim/world"
)

// resetAndJoin empties a machine, and returns the result of its join through via.
func (c *client) resetAndJoin(m, via *world.Machine) error {
	return c.w.Do(time.Minute, func(ctx context.Context) error { return c.w.ResetAndJoin(ctx, m, via) })
}

// The response to a rejoin is lost. The node is reset again, and joins through another member. Both stores get the same
// generation, so the seeds must cover both orders of their random IDs.
func TestResetTwice(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("membership: an inviter keeps an abandoned store") {
		stuck := 0
		for seed := range uint64(4) {
			o, losesResponse := threeSites(seed), false
			o.Intercept = func(ctx context.Context, _ rt.NodeID, _ *world.Machine, method string,
				handle func(context.Context) error) error {
				err := handle(ctx)
				if err == nil && method == "cluster.join" && losesResponse {
					return errors.New("the response is lost")
				}
				return err
			}
			w, c := withBucket(t, o, mutant)
			first := w.Machines[0]
			second := w.Machines[1]
			m := w.Machines[2]

			losesResponse = true
			if c.resetAndJoin(m, first) == nil {
				t.Fatal("the first join succeeded")
			}
			losesResponse = false
			c.ok(c.resetAndJoin(m, second))
			if w.pollUntil(time.Minute, w.AllKnownInSync) != nil {
				stuck++
			}
		}
		if (stuck > 0) != (mutant != "") {
			t.Errorf("mutant %q: in %d seeds, a member does not see that the node is in sync", mutant, stuck)
		}
	}
}

// One node is switched off during a layout change, and another loses its disk before the first returns. The cluster
// heals by itself, unless an earlier store of the first node may have acknowledged writes under the new layout.
func TestSecondLoss(t *testing.T) {
	for _, test := range []struct {
		name                    string
		resetBefore, resetAfter bool // whether the straggler is reset before or after the layout change
		needsMerge              bool
		mutant                  string
	}{
		{name: "never reset"},
		{name: "reset before", resetBefore: true},
		{name: "reset before and after", resetBefore: true, resetAfter: true, needsMerge: true},
		{name: "mutant", resetBefore: true, mutant: "migration: a rebuilt store is never trusted", needsMerge: true},
	} {
		if !sched.MutantRunsInThisBuild(test.mutant) {
			continue
		}
		t.Run(test.name, func(t *testing.T) {
			w, c := withBucket(t, threeSites(1), test.mutant)
			intact := w.Machines[0]
			failing := w.Machines[1]
			straggler := w.Machines[2]
			c.store("old", 100)
			if test.resetBefore {
				c.ok(c.resetAndJoin(straggler, intact))
				c.ok(w.pollUntil(time.Minute, w.AllKnownInSync))
			}

			w.Kill(straggler)
			c.setCapacity(intact, 2<<40) // moves no data
			w.mustSettle(t, 1)
			c.store("new", 100)
			c.ok(c.resetAndJoin(failing, intact))
			if test.resetAfter {
				c.ok(c.resetAndJoin(straggler, intact))
			}
			c.bootAndWait(straggler)

			isDeadlocked := intact.Node.Cluster().Routing().HasDeadlock()
			heals := w.pollUntil(time.Minute, w.AllKnownInSync) == nil
			if isDeadlocked != test.needsMerge || heals == test.needsMerge {
				t.Fatalf("deadlock reported: %v, healed: %v: %s", isDeadlocked, heals, w.DescribeMigration())
			}
			if heals {
				w.mustRun(t, 5*time.Second)
				w.Kill(intact)
				c.from(1).expect(200, "GET", "/photos/old", nil)
				c.from(2).expect(200, "GET", "/photos/new", nil)
			}
		})
	}
}
