package block_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/repair"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/disk"
	"granary/sim/sched"
	"granary/sim/testcluster"
	"granary/sim/testtier"
)

// The tests in this file measure the background jobs in simulated time.

// preload stores blocks directly on the given nodes, and returns their hashes.
func preload(blocks [][]byte, nodes ...*testNode) (hashes []block.Hash) {
	for _, b := range blocks {
		hashes = append(hashes, block.HashOf(b))
	}
	ref := nodes[0].newRefRow(1)
	for _, n := range nodes {
		n.must(func(ctx context.Context, s *testStore) error {
			return rt.Each(ctx, n.Env, "preload", 64, len(blocks), func(ctx context.Context, i int) error {
				return s.putLocalRow(ctx, hashes[i], blocks[i], ref, n.c.View.Plan())
			})
		})
	}
	return hashes
}

// timeUntil returns the simulated time until done, which it polls every 10 ms.
func (c *testCluster) timeUntil(done func() bool) time.Duration {
	c.T.Helper()
	start := c.Sched.Now()
	for !done() {
		if c.Run(10 * time.Millisecond); c.Sched.Now()-start > 20*time.Minute {
			c.T.Fatal("timed out")
		}
	}
	return c.Sched.Now() - start
}

// startCatchUp returns a node that has missed the given blocks, at the moment when its first reference arrives.
func startCatchUp(t *testing.T, topo netsim.Topology, blocks [][]byte) (c *testCluster, late *testNode) {
	testtier.SkipSlow(t)
	c = newClusterOn(t, topo, sched.Options{Seed: 1})
	c.paced, late = true, c.nodes[2]
	for _, n := range c.nodes {
		n.crash()
		n.boot()
	}
	for _, n := range c.nodes { // pacing needs the connections and base delays that a running cluster has
		if err := n.release(9, block.Hash{}); err != nil {
			t.Fatal(err)
		}
	}
	c.Run(10 * time.Second)
	preload(blocks, c.nodes[:2]...)
	c.commit, late.disk.Timing = 2*time.Millisecond, disk.SSDTiming()
	c.timeUntil(func() bool { return late.store.Local.Index.Repairs.Len() > 0 })
	return c, late
}

func (c *testCluster) countResynced() int { return int(c.Sched.Counter("block_resync_total")) }

// Between distant zones, resync fills its 8 MiB with blocks of any size, and no node exceeds them.
func TestResyncRateAndMemory(t *testing.T) {
	for _, tc := range []struct{ blocks, size, buffers, rateMin int }{
		{blocks: 1200, size: 64 << 10, buffers: 128, rateMin: 600},
		{blocks: 20, size: block.SizeMax, buffers: 8, rateMin: 10},
	} {
		c, late := startCatchUp(t, testcluster.FlatTopology(3, 50*time.Millisecond), some(tc.blocks, tc.size))
		late.Jobs.Find(repair.ResyncJob).SetSpeedLimit(0)
		buffers := 0
		took := c.timeUntil(func() bool {
			for _, n := range c.nodes {
				buffers = max(buffers, int(n.store.Local.Memory.InUse()))
			}
			return c.countResynced() == tc.blocks
		})
		rate := int(float64(tc.blocks) / took.Seconds())
		if t.Logf("%+v: %d blocks a second in %d buffers", tc, rate, buffers); rate < tc.rateMin ||
			buffers != tc.buffers {
			t.Fail()
		}
		late.wantMissing(0)
	}
}

// writeRow writes a new reference to a block at a quorum, as a small PUT writes its row, and returns the time taken.
func (tn *testNode) writeRow(hash block.Hash) time.Duration {
	w := table.Write{PK: hash[:], Items: []table.WriteItem{{With: []replica.Row{tn.newRefRow(2)}}}}
	start := tn.c.Sched.Now()
	tn.must(func(ctx context.Context, _ *testStore) error { return tn.rows.Write(ctx, w)[0].Err })
	return tn.c.Sched.Now() - start
}

// A node that takes part in writes fetches 256 small blocks a second, and speeds up when the writes end.
func TestResyncYieldsToClients(t *testing.T) {
	blocks := some(1800, 100)
	c, _ := startCatchUp(t, testcluster.FlatTopology(3, 50*time.Millisecond), blocks)
	var fetched [2]int
	for second := range fetched {
		for end := c.Sched.Now() + time.Second; c.Sched.Now() < end; {
			c.nodes[0].writeRow(block.HashOf(blocks[0]))
		}
		fetched[second] = c.countResynced()
	}
	if n := fetched[1] - fetched[0]; n < 200 || n > 300 {
		t.Errorf("%d blocks in a second with clients, want about 256", n)
	}
	if took := c.timeUntil(func() bool { return c.countResynced() == len(blocks) }); took > 2500*time.Millisecond {
		t.Errorf("the remaining %d blocks took %v", len(blocks)-fetched[1], took)
	}
}

// Resync uses the slow uplinks of both other zones, but keeps their queues short.
func TestResyncDoesNotFloodUplinks(t *testing.T) {
	blocks := some(500, 64<<10)
	c, _ := startCatchUp(t, netsim.HomeTopology(1, 20e6, 20e6, 20e6), blocks)
	var delays []time.Duration
	took := c.timeUntil(func() bool {
		delay, err := c.Model.UplinkDelay(c.Sched.Now(), "a")
		if err != nil {
			t.Fatal(err)
		}
		delays = append(delays, delay)
		return c.countResynced() == len(blocks)
	})
	slices.Sort(delays)
	median, mbits := delays[len(delays)/2], float64(len(blocks)*len(blocks[0]))*8e-6/took.Seconds()
	if t.Logf("%.1f Mbit/s with a median queue of %v", mbits, median); mbits < 28 || median > 15*time.Millisecond {
		t.Fail()
	}
}

// Files and references are freed by the thousand each second even if commits are slow, and more slowly while
// clients are active.
func TestRemovalAndCollectionRate(t *testing.T) {
	const blocks = 1024
	for _, clients := range []bool{false, true} {
		c := newTestCluster(t, 1, sched.Options{Seed: 1})
		c.gc = table.GCConfig{WriteMax: time.Minute, Interval: 15 * time.Second}
		n := c.nodes[0]
		n.crash()
		n.boot()
		if err := n.release(1, preload(some(blocks, 10), n)...); err != nil {
			t.Fatal(err)
		}
		c.commit, n.disk.Timing = 20*time.Millisecond, disk.SSDTiming()

		for _, counter := range []string{"table_tombstones_removed_total", "block_removed_total"} {
			reaches := func(want float64) func() bool {
				return func() bool {
					if clients {
						n.Jobs.NoteClientRequest()
					}
					return c.Sched.Counter(counter) >= want
				}
			}
			c.timeUntil(reaches(1))
			rest := blocks - c.Sched.Counter(counter)
			rate := rest / c.timeUntil(reaches(blocks)).Seconds()
			if t.Logf("clients %v: %s rises by %.0f a second", clients, counter, rate); !(rate > 1000) ||
				(rate < 3000) != clients {
				t.Fail()
			}
		}
	}
}

// Each disk is scrubbed at the full speed limit, and resumes at its own cursor after a crash.
func TestScrubChecksDisksConcurrently(t *testing.T) {
	c := newTestCluster(t, 1, sched.Options{Seed: 1})
	n := c.nodes[0]
	n.more = []*disk.Image{disk.NewImage(), disk.NewImage()}
	restart := func() {
		n.crash()
		n.boot()
		n.Jobs.Find(repair.ScrubJob).SetSpeedLimit(1000) // ten blocks a second
	}
	restart()
	c.Run(time.Second)
	preload(some(600, 99), n)
	n.store.StartScrub()
	c.Run(12 * time.Second)
	restart()
	c.Run(14 * time.Second)

	pass, _ := n.store.ScrubStatus()
	for i, image := range append([]*disk.Image{n.disk}, n.more...) {
		if files := len(image.Files()); pass.Ended == 0 || pass.Disks[i].Checked != int64(files) {
			t.Errorf("disk %d has %d files: %+v", i, files, pass)
		}
	}
}

// A scrub keeps two reads in progress, and writes no metadata for an intact block.
func TestScrubOverlapsReads(t *testing.T) {
	const blocks, readTime = 200, 10 * time.Millisecond
	c := newTestCluster(t, 1, sched.Options{Seed: 1})
	n := c.nodes[0]
	preload(some(blocks, 99), n)
	n.disk.Timing.Seek = func(*rand.Rand) time.Duration { return readTime / 2 } // a read seeks twice
	before := n.store.kv.Stats().Updates
	pass := n.runFullScrub()

	// The search for missing files adds one seek for each shard that has any.
	took := time.Duration(pass.Ended-pass.Began) * time.Millisecond
	if updates := n.store.kv.Stats().Updates - before; took > blocks*readTime || updates > 20 ||
		pass.Disks[0].Checked != blocks {
		t.Errorf("%v and %d updates for %+v", took, updates, pass)
	}
}

// A scrub ends although blocks are written faster than it reads them.
func TestScrubEndsDuringWrites(t *testing.T) {
	c, blocks := newTestCluster(t, 1, sched.Options{Seed: 1}), some(400, 99)
	n := c.nodes[0]
	preload(blocks[:20], n)
	n.Jobs.Find(repair.ScrubJob).SetSpeedLimit(1000) // ten blocks a second
	n.store.StartScrub()
	for batch := range slices.Chunk(blocks[20:], 20) {
		c.Run(time.Second)
		preload(batch, n)
	}
	if pass, _ := n.store.ScrubStatus(); pass.Ended == 0 || pass.Disks[0].Checked < 20 {
		t.Errorf("pass %+v", pass)
	}
}

// Damage is repaired even if readers report more of it than the queue of reports holds.
func TestOverflowingReportsStartScrub(t *testing.T) {
	c, blocks := newTestCluster(t, 2, sched.Options{Seed: 1}), some(300, 10)
	n, hashes := c.nodes[0], preload(blocks, c.nodes...)
	n.must(func(_ context.Context, s *testStore) error {
		for _, h := range hashes {
			n.disk.FlipBit(h, 3)
			s.Local.ReportCorruption(h)
		}
		return nil
	})
	c.Run(20 * time.Second)
	c.wantAll(blocks...)
}
