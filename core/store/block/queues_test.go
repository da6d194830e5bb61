package block_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
	"granary/sim/sched"
)

// storeLocally stores a reference to each block on this node, and the content if withContent is set.
func (tn *testNode) storeLocally(blocks [][]byte, withContent bool, refAt func(i int) block.Ref) {
	tn.c.T.Helper()
	tn.must(func(ctx context.Context, s *testStore) error {
		for i, b := range blocks {
			var stored []byte
			if withContent {
				stored = append(slices.Clone(b), 0)
			}
			if err := s.putLocal(ctx, block.HashOf(b), stored, refAt(i), tn.c.View.Plan()); err != nil {
				return err
			}
		}
		return nil
	})
}

func sameRef(int) block.Ref { return refOf(1) }

func sortByHash(blocks [][]byte) [][]byte {
	slices.SortFunc(blocks, func(a, b []byte) int { return block.HashOf(a).Compare(block.HashOf(b)) })
	return blocks
}

// A full node commits nothing for the blocks that do not fit, and fetches all of them in one go when it has space.
func TestFullNodeWaitsWithoutWriting(t *testing.T) {
	c := newTestCluster(t, 2, sched.Options{Seed: 1})
	full, blocks := c.nodes[1], some(2000, 30)
	countCommits := func() int64 {
		before := full.local.Stats().Updates
		c.Run(2 * resyncBackoffMax)
		return full.local.Stats().Updates - before
	}
	idle := countCommits()
	full.full = true
	c.nodes[0].storeLocally(blocks, true, sameRef)
	c.Run(2 * resyncBackoffMax)
	if waiting := countCommits(); waiting > idle {
		t.Errorf("%d commits while blocks wait, and %d without any", waiting, idle)
	}
	full.wantMissing(int64(len(blocks)))

	full.full = false
	c.Run(resyncBackoffMax + time.Minute)
	full.wantMissing(0)
}

// A full node uses the space that it frees at once, however long its resync has been failing.
func TestFreedSpaceEndsBackoffOfResync(t *testing.T) {
	c := newTestCluster(t, 2, sched.Options{Seed: 1})
	full, blocks := c.nodes[1], some(2, 30)
	old := block.HashOf(blocks[0])
	full.storeLocally(blocks[:1], true, sameRef)
	full.disk.Capacity = full.disk.UsedBytes()
	c.nodes[0].storeLocally(blocks, true, sameRef)
	c.Run(3 * resyncBackoffMax)
	full.wantMissing(1)

	if err := full.release(1, old); err != nil {
		t.Fatal(err)
	}
	for waited := time.Duration(0); full.holds(old) && waited < time.Hour; waited += time.Second {
		c.Run(time.Second)
	}
	c.Run(time.Second)
	full.wantMissing(0)
}

// A copy that appears without any event is found wherever its entry is in the queue. After the return of a node, that
// takes only one round.
func TestProbeReachesEveryStalledBlock(t *testing.T) {
	const pages = 3
	c := newTestCluster(t, 2, sched.Options{Seed: 1})
	n := c.nodes[0]
	peer := c.nodes[1]
	blocks := sortByHash(some(pages*500, 30))
	n.storeLocally(blocks, false, sameRef)
	c.Run(2 * resyncBackoffMax)

	peer.storeLocally([][]byte{blocks[0], blocks[len(blocks)-1]}, true, sameRef)
	c.Run(pages * resyncBackoffMax)
	n.wantMissing(int64(len(blocks) - 2))

	peer.crash()
	c.Run(2 * resyncBackoffMax)
	peer.boot()
	c.Run(time.Second)
	n.must(func(ctx context.Context, _ *testStore) error { return n.Endpoint.Connect(ctx, peer.Env.Self()) })
	c.Run(resyncBackoffMax + 30*time.Second)
	if n.store.IsRechecking() {
		t.Error("the blocks have not all been surveyed since the peer returned")
	}
}

// A node that is rebuilt stores each object contiguously, although they were uploaded at the same time.
func TestResyncKeepsObjectsTogether(t *testing.T) {
	const objects, nearby = 4, 16
	c := newTestCluster(t, 2, sched.Options{Seed: 1})
	late, blocks := c.nodes[1], some(400, 30)
	late.Jobs.Find(repair.ResyncJob).Pause()
	c.nodes[0].storeLocally(blocks, true, func(i int) block.Ref {
		return block.Ref{Owner: block.Owner{byte(i % objects)}, Key: fmt.Sprint(i % objects)}
	})
	c.Run(time.Minute)

	position := map[block.Hash]int{}
	late.disk.OnChange = func(h block.Hash) { position[h] = len(position) }
	countOrdered := func() int {
		prefix := []byte(keyspace.BlockRepairOrder)
		return len(kv.Keys(late.kv.Reader(), prefix, kv.PrefixEnd(prefix)))
	}
	late.Jobs.Find(repair.ResyncJob).Resume()
	c.timeUntil(func() bool { return len(position) > 0 })
	if countOrdered() == 0 {
		t.Error("the order index is empty")
	}
	c.Run(time.Minute)
	late.wantMissing(0)

	jumps := 0
	for i := objects; i < len(blocks); i++ {
		distance := position[block.HashOf(blocks[i])] - position[block.HashOf(blocks[i-objects])]
		if max(distance, -distance) > nearby {
			jumps++
		}
	}
	if jumps >= len(blocks)/10 || countOrdered() > 0 {
		t.Errorf("%d jumps, and %d entries left in the index", jumps, countOrdered())
	}
}

// A long queue is counted after the start, while its entries change. The counts must then equal those of a scan.
func TestQueueIsCountedWhileItChanges(t *testing.T) {
	countedLate := 0
	for seed := range uint64(4) {
		c := newTestCluster(t, 2, sched.Options{Seed: seed, TinyLimits: true, Shuffle: true})
		n, blocks := c.nodes[1], some(240, 30)
		n.Jobs.Find(repair.ResyncJob).Pause()
		c.nodes[0].storeLocally(blocks[:100], true, sameRef)
		n.storeLocally(blocks[:200], false, sameRef)
		n.crash()
		c.commit = 50 * time.Millisecond
		n.boot()
		c.Run(time.Millisecond)

		queue := n.store.Local.Index.Repairs
		n.must(func(context.Context, *testStore) error {
			if !queue.IsCounted() {
				countedLate++
			}
			return nil
		})
		n.storeLocally(blocks[200:], false, sameRef)
		c.Run(3 * time.Minute)

		n.wantMissing(140)
		n.must(func(context.Context, *testStore) error {
			if got := queue.CountRank(local.RankConfirmedMissing); got != 140 {
				t.Errorf("seed %d: %d blocks count as confirmed missing", seed, got)
			}
			for first := layout.Prefix(0); first < 65000; first += 300 {
				want, _ := queue.CountMissing(first, first+299)
				missing, recoverable, _, err := queue.HasMissing(first, first+299)
				if missing != (want > 0) || recoverable || err != nil {
					t.Errorf("seed %d, prefix %d: missing: %v, scanned: %d: %v", seed, first, missing, want, err)
				}
			}
			return nil
		})
	}
	if countedLate == 0 {
		t.Error("every start has counted the whole queue")
	}
}

// A commit becomes visible before the counts follow it. A block whose rank has just changed must count as missing in
// between, or the node would report a complete replica.
func TestBlockStaysMissingWhileCountsLag(t *testing.T) {
	for _, ranks := range []struct{ counted, stored local.Rank }{
		{local.RankUnknown, local.RankConfirmedMissing},
		{local.RankConfirmedMissing, local.RankUnknown},
	} {
		c := newTestCluster(t, 2, sched.Options{Seed: 1})
		n, blocks := c.nodes[0], some(1, 30)
		n.Jobs.Find(repair.ResyncJob).Pause()
		n.storeLocally(blocks, false, sameRef)
		c.Run(time.Minute)

		queue, prefix := n.store.Local.Index.Repairs, []byte(keyspace.BlockRepairQueue)
		n.must(func(ctx context.Context, _ *testStore) error {
			return queue.SetRanks(ctx, []block.Hash{block.HashOf(blocks[0])}, ranks.counted)
		})
		n.must(func(ctx context.Context, _ *testStore) error {
			return n.local.Update(ctx, func(w kv.Writer) error {
				key := kv.Keys(w, prefix, kv.PrefixEnd(prefix))[0]
				w.Put(key, append([]byte{byte(ranks.stored)}, w.Get(key)[1:]...))
				return nil
			})
		})
		n.must(func(context.Context, *testStore) error {
			missing, _, _, err := queue.HasMissing(0, ^layout.Prefix(0))
			if !missing {
				t.Errorf("ranks %+v: no block is reported as missing", ranks)
			}
			return err
		})
	}
}
