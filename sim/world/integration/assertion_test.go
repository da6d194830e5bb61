package integration

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"granary/core/layout"
	"granary/core/node"
	"granary/core/rt"
	"granary/core/service/rebalance"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

// withProductionAssertions returns three nodes on which a failed assertion does not end the simulation.
func withProductionAssertions(t *testing.T) (*testWorld, *client) {
	link := netsim.Path{Delay: 10 * time.Millisecond}
	o := world.DefaultOptions(1, netsim.UniformTopology("three", 3, 1, link, netsim.Path{}))
	o.Partitions, o.Sched.Assertions = 4, sched.AssertAsInProduction
	return withBucket(t, o)
}

// A node that computes too small a quorum acknowledges nothing, keeps running, and appears in the status of every node.
func TestFailedAssertionFailsTheRequest(t *testing.T) {
	w, c := withProductionAssertions(t)
	setWriteQuorum := func(size int) {
		for _, view := range w.Machines[0].Node.Cluster().Routing().Partitions {
			view.Live[0].Write = size
		}
	}
	setWriteQuorum(1)
	if a := c.do("PUT", "/photos/key", []byte("content")); a.Code < 500 {
		t.Errorf("the PUT has status %d", a.Code)
	}
	setWriteQuorum(2)
	c.store("key", 10)

	w.mustRun(t, time.Minute)
	for i := range w.Machines {
		_, status := sendAdminRequest(t, w, i, "GET", "/v1/status", "", nil)
		if strings.Count(status, `(failures: 1)"`) != 1 { // the end of a title
			t.Errorf("node %d does not warn once: %s", i, status)
		}
	}
}

// A purge above the watermark and a drop without a read fence both have no effect.
func TestFailedAssertionSkipsDestruction(t *testing.T) {
	w, c := withProductionAssertions(t)
	objects := c.putBlockObjects(1)
	wantRefusal := func(step string, f func(context.Context, *replica.Store) error) {
		for _, m := range w.Machines {
			err := w.Do(time.Minute, func(ctx context.Context) error {
				return w.RunOn(ctx, m, func(ctx context.Context, n *node.Node) error {
					return f(ctx, n.Tables().Store)
				})
			})
			if !errors.Is(err, rt.ErrAssertion) {
				t.Errorf("%s on %s: %v", step, m.Name, err)
			}
		}
	}
	wantRefusal("purge", func(ctx context.Context, rows *replica.Store) error {
		return rows.ChangeGCStates(ctx, 1, []layout.Prefix{0}, func(g *replica.GCState) error {
			g.Purged = g.Watermark + 1
			return nil
		})
	})

	for _, m := range w.Machines {
		m.Node.Jobs().Find(rebalance.JobName).Pause()
	}
	c.ok(errors.Join(w.stage(w.Machines[0], w.Machines[0], 1<<41), w.apply(w.Machines[0])))
	w.mustRun(t, time.Second)
	wantRefusal("drop", func(ctx context.Context, rows *replica.Store) error {
		_, err := rows.DropMovedRows(ctx, 0, 0xffff, 2, 1000)
		return err
	})
	if c.countUnreadable(objects) > 0 {
		t.Error("the object is lost")
	}
}
