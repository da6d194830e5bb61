package world

import (
	"context"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/netsim"
	"granary/sim/sched"
)

// Three replicas are reduced to one, whose copies are damaged unnoticed. It must repair them before the others leave.
func TestReductionKeepsLastIntactCopy(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: remaining copies are not verified") {
		link := netsim.Path{Delay: time.Millisecond}
		o := DefaultOptions(1, netsim.UniformTopology("three", 3, 1, link, netsim.Path{}))
		o.Partitions = 4
		w, c := withBucket(t, o, mutant)
		objects := c.putBlockObjects(3)
		w.mustRun(t, time.Second)
		remaining, leaving := w.Machines[0], w.Machines[1:]
		for _, file := range remaining.Disk.Files() {
			remaining.Disk.FlipBit(file, 1000)
		}

		before := remaining.Node.Cluster().LayoutNumber()
		c.ok(w.operateOnLayout(remaining, func(ctx context.Context, c *membership.Cluster) error {
			return c.StageParams(ctx, func(p *layout.Params) { p.Replicas, p.MinZones = 1, 1 })
		}))
		for _, m := range leaving {
			c.ok(w.stage(remaining, m, -1))
		}
		c.ok(w.apply(remaining))
		w.mustSettle(t, before)

		for _, m := range leaving {
			w.Crash(m)
		}
		if lost := c.countUnreadable(objects); (lost > 0) != (mutant != "") {
			t.Errorf("mutant %q: %d objects are unreadable", mutant, lost)
		}
	}
}
