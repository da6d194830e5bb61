package block_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
	"granary/sim/sched"
)

// The ranks from an outage are corrected while resync is still busy with other blocks, and so is the finding that
// no object uses a block.
func TestStalledBlocksAreSurveyedDuringResync(t *testing.T) {
	c := newTestCluster(t, 3, sched.Options{Seed: 1})
	late := c.nodes[2]
	late.crash()
	for _, b := range some(300, 1000) {
		if err := c.nodes[0].put(b, 1); err != nil {
			t.Fatal(err)
		}
	}
	c.Run(time.Minute)
	late.boot()
	late.Jobs.Find(repair.ResyncJob).SetSpeedLimit(300)
	c.Run(time.Minute)

	queue := late.store.Local.Index.Repairs
	late.must(func(ctx context.Context, s *testStore) error {
		queued, err := queue.ListAfter(nil, 300)
		if err != nil {
			return err
		}
		slices.SortFunc(queued, block.Hash.Compare) // the last ones are fetched last
		outage := []local.SurveyResult{{}, {Unanswered: true}, {Unanswered: true, Unused: true}}
		_, err = s.Local.Index.RankBlocks(ctx, queued[len(queued)-len(outage):], outage)
		return err
	})
	c.Run(2 * time.Minute)
	if n, err := late.store.CountUnavailable(); n > 0 || err != nil || queue.Len() < 100 {
		t.Errorf("%d of %d queued blocks count as unavailable: %v", n, queue.Len(), err)
	}
	late.wantMissing(queue.Len())
}
