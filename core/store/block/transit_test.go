package block_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/repair"
	"granary/sim/sched"
	"granary/sim/testcluster"
)

// newSlowThirdCopyCluster returns three replicas and a gateway. The coordinator stores blocks whose
// copies take 40 s to reach the third replica. The cluster runs until that replica has the reference to the last
// block, which is returned.
func newSlowThirdCopyCluster(t *testing.T, coordinator int, mutant string) (c *testCluster, data []byte) {
	topo := testcluster.FlatTopology(4, roundTrip)
	topo.Zones[2].Down, topo.Zones[2].Queue = 2_000_000, 200*time.Millisecond
	c = newClusterOn(t, topo, sched.Options{Seed: 1, Mutants: []string{mutant}})
	c.View.Live[0] = layout.MajorityQuorumSet(1, []rt.NodeID{c.nodes[0].ID, c.nodes[1].ID, c.nodes[2].ID})
	for _, data = range some(10, 1_000_000) {
		if err := c.nodes[coordinator].put(data, 1); err != nil {
			t.Fatal(err)
		}
	}
	c.Run(15 * time.Second)
	if c.nodes[2].refers(block.HashOf(data)) != 1 || c.nodes[2].known(block.HashOf(data)) {
		t.Fatal("the reference has not overtaken its block")
	}
	return c, data
}

// reportsMissing reports whether the node's status would show a missing or lost block, or a stalled resync.
func (tn *testNode) reportsMissing() (missing bool) {
	tn.must(func(_ context.Context, s *testStore) (err error) {
		missing, _, _, err = s.Local.Index.Repairs.HasMissing(0, 0xffff)
		return err
	})
	return missing || tn.missing() > 0 || len(tn.lost()) > 0 || tn.Jobs.Find(repair.ResyncJob).State().Error != ""
}

// A block that its coordinator is still sending is neither fetched nor reported as missing, whether or not the
// coordinator is a replica.
func TestBlockInTransitIsNotRepaired(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("block: resync fetches blocks in transit") {
		for _, coordinator := range []int{0, 3} {
			c, data := newSlowThirdCopyCluster(t, coordinator, mutant)
			missing := false
			for range 40 {
				missing = c.nodes[2].reportsMissing() || missing
				c.Run(time.Second)
			}
			if n := c.Sched.Counter("block_resync_total"); (missing || n > 0) != (mutant != "") {
				t.Errorf("mutant %q, coordinator %d: reported as missing: %v; %v blocks fetched", mutant, coordinator,
					missing, n)
			}
			if mutant == "" && !c.nodes[2].holds(block.HashOf(data)) {
				t.Errorf("coordinator %d: the block did not arrive", coordinator)
			}
		}
	}
}

// When its sender dies, a block in transit is fetched. If resync is paused, it is reported as missing.
func TestTransitExpires(t *testing.T) {
	for _, coordinator := range []int{0, 3} {
		c, data := newSlowThirdCopyCluster(t, coordinator, "")
		third := c.nodes[2]
		third.Jobs.Find(repair.ResyncJob).Pause()
		c.nodes[coordinator].crash()
		c.Run(20 * time.Second)
		if !third.reportsMissing() {
			t.Errorf("coordinator %d: the block is not reported as missing", coordinator)
		}
		third.Jobs.Find(repair.ResyncJob).Resume()
		c.Run(time.Minute)
		if !third.holds(block.HashOf(data)) {
			t.Errorf("coordinator %d: the block was not fetched", coordinator)
		}
	}
}

// Blocks in transit do not count as missing while resync is busy with a slow batch of other blocks.
func TestTransitOutlastsSlowResync(t *testing.T) {
	c, _ := newSlowThirdCopyCluster(t, 0, "")
	third := c.nodes[2]
	repaired := some(1, 60_000)[0]
	hash := block.HashOf(repaired)
	if err := third.put(repaired, 2); err != nil {
		t.Fatal(err)
	}
	third.Jobs.Find(repair.ResyncJob).SetSpeedLimit(1000) // the batch takes a minute
	third.must(func(ctx context.Context, s *testStore) error {
		return errors.Join(s.deletePresence(ctx, hash), s.queueUnreferencedRepair(ctx, hash))
	})
	for second := range 30 {
		c.Run(time.Second)
		if n := third.missing(); n > 0 && third.known(hash) {
			t.Fatalf("after %d s, %d blocks in transit count as missing", second, n)
		}
	}
	if !third.holds(hash) {
		t.Error("resync fetched nothing")
	}
}
