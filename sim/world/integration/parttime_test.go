package integration

import (
	"testing"
	"time"

	"granary/core/lib/job"
	"granary/core/store/table"
	"granary/core/store/table/gc"
	"granary/sim/testtier"
	"granary/sim/world"
)

// newBucketWithRealDelays returns a cluster of three nodes whose garbage collection has the production settings.
func newBucketWithRealDelays(t *testing.T) (*testWorld, *client) {
	testtier.SkipSlow(t)
	topology := presetTopology(t, "3dc-100ms-flat")
	topology.Nodes = oneOfEachZone(topology.Nodes)
	o := world.DefaultOptions(1, topology)
	o.GC = table.GCForRequestMax(table.RequestMax)
	return withBucket(t, o)
}

// switchOffFor stops all machines, and starts them again after a downtime.
func (w *testWorld) switchOffFor(t *testing.T, downtime time.Duration) {
	for _, m := range w.Machines {
		w.Kill(m)
	}
	w.mustRun(t, downtime)
	for _, m := range w.Machines {
		w.Boot(m)
	}
	w.mustRun(t, 10*time.Second)
}

// Garbage that became due while the cluster was off is collected minutes after the start.
func TestGCRunsSoonAfterDowntime(t *testing.T) {
	w, c := newBucketWithRealDelays(t)
	c.putVersion("a", "x")
	c.expect(204, "DELETE", "/photos/a", nil)
	w.switchOffFor(t, 23*time.Hour)
	w.mustRun(t, job.OverdueDelay)

	var prefixes int64
	for _, m := range w.Machines {
		prefixes += m.Node.Jobs().Find(gc.JobName).State().Done
	}
	if prefixes == 0 {
		t.Error("no node has run a GC round")
	}
}

// A collector that has backed off for hours completes its round as soon as the missing replica is back.
func TestGCResumesWhenReplicaReturns(t *testing.T) {
	w, c := newBucketWithRealDelays(t)
	w.Machines[1].Node.Jobs().Find(gc.JobName).Pause()
	collector := w.Machines[0].Node.Jobs().Find(gc.JobName)
	c.putVersion("a", "x")
	c.expect(204, "DELETE", "/photos/a", nil)
	w.Kill(w.Machines[2])
	for range 3 {
		c.ok(w.SkipTime(12 * time.Hour))
		w.mustRun(t, 30*time.Second)
	}
	if collector.State().Error == "" {
		t.Fatal("no round has failed although a replica is offline")
	}

	w.Boot(w.Machines[2])
	w.mustRun(t, 5*time.Minute)
	if cause := collector.State().Error; cause != "" {
		t.Errorf("the collector is still blocked: %s", cause)
	}
}

// On machines that run for 25 minutes a day, a lowered capacity applies on the third day, after an hour in all.
func TestLoweredCapacityCountsRunningTime(t *testing.T) {
	testtier.SkipSlow(t)
	o := threeSites(1)
	o.Capacity = 8_000_000
	w, c := withBucket(t, o)
	shrunk, offline := w.Machines[0], w.Machines[2]
	w.Kill(offline) // so that the layout change lasts long enough to be noticed
	c.setCapacity(shrunk, 1_000_000)
	w.mustRun(t, 10*time.Second)
	w.Boot(offline)
	w.mustRun(t, time.Minute)

	for day, wantLowered := range []bool{false, false, true, true} {
		c.ok(w.SkipTime(25 * time.Minute))
		w.mustRun(t, 10*time.Second)
		if free := *shrunk.Node.Health().Space.ScarceSpace(); (free < 3_000_000) != wantLowered {
			t.Errorf("day %d: %d bytes are free", day+1, free)
		}
		w.switchOffFor(t, 23*time.Hour)
	}
}
