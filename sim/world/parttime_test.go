package world

import (
	"testing"
	"time"

	"granary/core/lib/job"
	"granary/core/store/table"
	"granary/core/store/table/gc"
	"granary/sim/testtier"
)

// newBucketWithRealDelays returns a cluster of three nodes whose garbage collection has the production settings.
func newBucketWithRealDelays(t *testing.T) (*World, *client) {
	testtier.SkipSlow(t)
	topology := presetTopology(t, "3dc-100ms-flat")
	topology.Nodes = oneOfEachZone(topology.Nodes)
	o := DefaultOptions(1, topology)
	o.GC = table.GCForRequestMax(table.RequestMax)
	return withBucket(t, o)
}

// switchOffFor stops all machines, and starts them again after a downtime.
func (w *World) switchOffFor(t *testing.T, downtime time.Duration) {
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
