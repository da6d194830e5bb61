package integration

import (
	"context"
	"testing"
	"time"

	"granary/core/store/block/repair"
	"granary/core/store/bucket"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

// With two nodes, every quorum includes the one that is being rebuilt. Fetching its blocks can take days, and access
// must be revocable meanwhile.
func TestRevocationDuringRebuild(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("edit lock: a rebuild blocks revocations") {
		link := netsim.Path{Delay: time.Millisecond}
		o := world.DefaultOptions(1, netsim.UniformTopology("pair", 2, 1, link, netsim.Path{}))
		o.Replicas, o.Partitions = 2, 4
		w, c := withBucket(t, o, mutant)
		c.putBlockObjects(3)

		intact, rebuilt := w.Machines[0], w.Machines[1]
		w.loseStoreAndRejoin(t, rebuilt, intact)
		rebuilt.Node.Jobs().Find(repair.ResyncJob).Pause()
		w.mustRun(t, 5*time.Minute)
		if isInSync(rebuilt) {
			t.Fatal("the rebuild has finished without its blocks")
		}
		if _, err := w.MakeMailKey(); err != nil {
			t.Fatalf("the global tables refuse a write: %v", err)
		}

		err := w.Do(time.Minute, func(ctx context.Context) error {
			return w.WithBucketStore(ctx, intact, func(ctx context.Context, s *bucket.Store) error {
				_, err := s.ChangeGrant(ctx, "photos", c.key.ID, func(g *bucket.Grant) { g.Write = false })
				return err
			})
		})
		if (err != nil) != (mutant != "") {
			t.Errorf("mutant %q: %v", mutant, err)
		}
	}
}
