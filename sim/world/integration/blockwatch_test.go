package integration

import (
	"errors"
	"testing"
	"time"

	"granary/core/store/block/repair"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

// watchedWorld returns a world with the code 2+1, a gateway in the first zone, and a coded object of two blocks.
func watchedWorld(t *testing.T, mutant string) (*testWorld, *client, *world.BlockWatcher) {
	t.Helper()
	topology := netsim.UniformTopology("spare", 3, 2, netsim.Path{Delay: 10 * time.Millisecond}, netsim.Path{})
	topology.Nodes = append(oneOfEachZone(topology.Nodes), topology.Nodes[1])
	o := world.DefaultOptions(1, topology)
	o.Gateways = []string{topology.Nodes[3].Name}
	o.Code = "2+1"
	o.BlockSize = 20 << 10
	o.CodedSizeMin = 4 << 10
	o.PingInterval = 1500 * time.Millisecond
	w, c := withBucket(t, o, mutant)
	watcher := w.WatchBlocks()
	c.putWith("/photos/coded", content(40<<10), "X-Amz-Storage-Class", "STANDARD_IA")
	w.mustRun(t, time.Second)
	if misplaced, coded := watcher.CheckPlacement(); len(misplaced) > 0 || coded != 2 || len(watcher.Violations) > 0 {
		t.Fatalf("%d coded blocks, want 2; violations: %v %v", coded, misplaced, watcher.Violations)
	}
	return w, c, watcher
}

// The watcher notices a fragment that disappears without a fault of the plan.
func TestBlockWatcherReportsMissingFragment(t *testing.T) {
	w, _, watcher := watchedWorld(t, "")
	m := w.Machines[1]
	h := m.Disk.Files()[0]
	m.Disk.FlipBit(h, 0)
	fragile := watcher.RecheckForTest(h)
	misplaced, _ := watcher.CheckPlacement()
	if len(watcher.Violations) != 1 || len(misplaced) != 1 || len(fragile) == 0 {
		t.Errorf("violations %v and %v; redundancy: %v", watcher.Violations, misplaced, fragile)
	}
}

// A migration finishes without a new replica that has failed. The former replica must then keep its fragments, or
// the loss of one more zone would lose the blocks.
func TestFormerReplicaKeepsFragmentsUntilAllAreInSync(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("erasure: drop-at-majority") {
		w, _, watcher := watchedWorld(t, mutant)
		former := w.Machines[0]
		operator := w.Machines[1]
		added := w.Machines[3]
		added.Node.Jobs().Find(repair.ResyncJob).Pause()
		if err := errors.Join(w.stage(operator, added, 1<<40), w.stage(operator, former, 0),
			w.apply(operator)); err != nil {
			t.Fatal(err)
		}
		w.Kill(added)
		retired := func() bool {
			layouts := former.Node.Cluster().Layouts()
			return layouts.NewestNumber() == 2 && !layouts.Migrating()
		}
		if err := w.pollUntil(5*time.Minute, retired); err != nil {
			t.Fatal(w.DescribeMigration())
		}
		w.mustRun(t, 20*time.Second)
		if (len(watcher.Violations) > 0) != (mutant != "") {
			t.Errorf("mutant %q: violations: %v", mutant, watcher.Violations)
		}
	}
}
