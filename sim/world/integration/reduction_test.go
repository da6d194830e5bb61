package integration

import (
	"context"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

// Three replicas are reduced to one, whose copies are damaged unnoticed. It must repair them before the others leave.
func TestReductionKeepsLastIntactCopy(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: remaining copies are not verified") {
		link := netsim.Path{Delay: time.Millisecond}
		o := world.DefaultOptions(1, netsim.UniformTopology("three", 3, 1, link, netsim.Path{}))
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
			return c.LayoutChanger().StageParams(ctx, func(p *layout.Params) { p.Replicas, p.MinZones = 1, 1 })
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

// A node that never runs long enough to verify all its blocks still completes a reduction, and skips none of them.
func TestReviewResumesAfterRestart(t *testing.T) {
	testtier.SkipSlow(t)
	const (
		blocks    = 100
		blockSize = 1024
		uptime    = 40 * time.Second
	)
	o := world.DefaultOptions(1,
		netsim.UniformTopology("three", 3, 1, netsim.Path{Delay: time.Millisecond}, netsim.Path{}))
	o.Partitions, o.BlockSize = 4, blockSize
	w, c := withBucket(t, o)
	c.store("large", blocks*blockSize)
	w.mustRun(t, time.Second)
	remaining := w.Machines[0]
	for _, file := range remaining.Disk.Files() {
		remaining.Disk.FlipBit(file, 1000)
	}

	c.ok(w.operateOnLayout(remaining, func(ctx context.Context, c *membership.Cluster) error {
		return c.LayoutChanger().StageParams(ctx, func(p *layout.Params) { p.Replicas, p.MinZones = 1, 1 })
	}))
	for _, m := range w.Machines[1:] {
		c.ok(w.stage(remaining, m, -1))
	}
	remaining.Node.Jobs().Find("rebalance").SetSpeedLimit(blockSize) // a block a second
	c.ok(w.apply(remaining))

	restarts := 0
	for w.mustRun(t, uptime); !w.isLayoutSettled(1); w.mustRun(t, uptime) {
		restarts++
		if restarts > 5 {
			t.Fatalf("the migration does not end: %s", w.DescribeMigration())
		}
		w.Crash(remaining)
		w.mustRun(t, time.Millisecond)
		w.Boot(remaining)
		c.ok(w.Sched.RunUntil(time.Second, func() bool { return !remaining.Down() }))
		remaining.Node.Jobs().Find("rebalance").SetSpeedLimit(blockSize)
	}
	if found := w.Sched.Counter("block_corrupt_total"); restarts < 2 || found != blocks {
		t.Errorf("found %v of %d damaged blocks, with %d restarts", found, blocks, restarts)
	}
}
