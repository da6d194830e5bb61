package block_test

import (
	"bytes"
	"context"
	"slices"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/repair"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// newHomeCluster returns three connected nodes behind uplinks of the given rates.
func newHomeCluster(t *testing.T, mutant string, uplinks ...netsim.BitRate) *testCluster {
	testtier.SkipSlow(t)
	c := newClusterOn(t, netsim.HomeTopology(1, uplinks...), sched.Options{Seed: 1, Mutants: []string{mutant}})
	for i, h := range c.nodes {
		if err := h.release(9, block.Hash{byte(i)}); err != nil { // opens the connections
			t.Fatal(err)
		}
	}
	c.Run(3 * time.Second)
	return c
}

// upload stores blocks through the node as one upload, and returns the time taken and the replicas that were named
// as holders of pending blocks.
func (tn *testNode) upload(opts block.UploadOptions, owner byte, blocks [][]byte) (took time.Duration,
	holders []rt.NodeID) {
	tn.c.T.Helper()
	return tn.continueUpload(tn.store.NewUpload(opts), refOf(owner), blocks)
}

// continueUpload is like upload, but adds the blocks to an existing upload.
func (tn *testNode) continueUpload(u *block.Upload, ref block.Ref, blocks [][]byte) (took time.Duration,
	holders []rt.NodeID) {
	tn.c.T.Helper()
	start := tn.c.Sched.Now()
	tn.must(func(ctx context.Context, s *testStore) error {
		group := rt.NewGroup(tn.Env, ctx)
		for _, data := range blocks {
			buf, _, err := s.Buffers.BufferUpload(ctx, bytes.NewReader(data), block.SizeMax)
			if err != nil {
				return err
			}
			b, err := u.Admit(ctx, block.HashOf(data), buf, ref)
			if err != nil {
				return err
			}
			group.Go("put", func(ctx context.Context) error {
				defer buf.Release()
				return b.Put(ctx, func(p block.PendingBlock) { holders = append(holders, p.Holders...) })
			})
		}
		return group.Wait()
	})
	slices.SortFunc(holders, rt.NodeID.Compare)
	return tn.c.Sched.Now() - start, slices.Compact(holders)
}

// forwarderAndThird returns the node that has copies to forward and the node that waits for them.
func (c *testCluster) forwarderAndThird() (forwarder, third *testNode) {
	c.T.Helper()
	for i, h := range c.nodes[1:] {
		if h.store.Forwarder.Backlog().Blocks > 0 {
			return h, c.nodes[2-i]
		}
	}
	c.T.Fatal("no node has a backlog")
	return nil, nil
}

// Successive uploads go to different zones. Only the replica that receives an upload directly may confirm a
// speculative commit.
func TestUploadsAlternateBetweenZones(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("speculative: forwarded copies count") {
		c := newHomeCluster(t, mutant, 20e6, 20e6, 20e6)
		blocks := some(6, 500_000)
		_, first := c.nodes[0].upload(block.UploadOptions{}, 1, blocks[:3])
		_, second := c.nodes[0].upload(block.UploadOptions{}, 2, blocks[3:])
		if ok := len(first) == 1 && len(second) == 1 && first[0] != second[0]; ok != (mutant == "") {
			t.Errorf("mutant %q: holders %v and %v, want one each, and different ones", mutant, first, second)
		}
		c.Run(10 * time.Second)
		c.wantAll(blocks...)
	}
}

// Single blocks, and all blocks on a fast link once it has been measured, are sent to every replica directly.
func TestDirectFanOut(t *testing.T) {
	for _, tc := range []struct {
		rate   netsim.BitRate
		opts   block.UploadOptions
		blocks [][]byte
	}{
		{rate: 20e6, opts: block.UploadOptions{SingleBlock: true}, blocks: some(1, 900_000)},
		{rate: 5e9, opts: block.UploadOptions{}, blocks: some(4, 900_000)},
	} {
		c := newHomeCluster(t, "", tc.rate, tc.rate, tc.rate)
		if !tc.opts.SingleBlock {
			c.nodes[0].upload(tc.opts, 1, some(24, 800_000))
		}
		if _, holders := c.nodes[0].upload(tc.opts, 2, tc.blocks); len(holders) != 2 {
			t.Errorf("%v: sent directly to %d remote replicas, want 2", tc.rate, len(holders))
		}
	}
}

// A backlog has a time left and does not count as missing. If its forwarder dies, resync delivers the copies.
func TestThirdCopiesSurviveTheirForwarder(t *testing.T) {
	for _, crash := range []bool{false, true} {
		c := newHomeCluster(t, "", 20e6, 2e6, 2e6)
		blocks := some(60, 200_000)
		c.nodes[0].upload(block.UploadOptions{}, 1, blocks)
		c.Run(10 * time.Second)
		forwarder, third := c.forwarderAndThird()
		backlog := forwarder.store.Forwarder.Backlog()
		if third.reportsMissing() {
			t.Error("the backlog is reported as missing")
		}
		if crash {
			forwarder.crash()
			forwarder.boot()
		}
		start := c.Sched.Now()
		drained := func() bool { return forwarder.store.Forwarder.Backlog().Blocks == 0 }
		if err := c.Sched.RunUntil(time.Hour, drained); err != nil {
			t.Fatal(err)
		}
		if took := c.Sched.Now() - start; !crash && (backlog.TimeLeft < took/2 || backlog.TimeLeft > 2*took) {
			t.Errorf("backlog %+v took %v", backlog, took)
		}
		c.Run(2 * time.Minute)
		c.wantAll(blocks...)
		if n := c.Sched.Counter("block_resync_total"); (n > 0) != crash {
			t.Errorf("crash %v: %v blocks fetched", crash, n)
		}
	}
}

// At the bound of the backlog, the coordinator sends the remaining copies itself.
func TestForwardBacklogIsBounded(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("block: no bound for the forwarding backlog") {
		c := newHomeCluster(t, mutant, 50e6, 50e6, 50e6)
		if err := c.Model.SetZoneRates("b", 50e6, 2e6); err != nil { // the third zone receives slowly
			t.Fatal(err)
		}
		blocks := some(forwardMax+28, 66_000)
		upload := c.nodes[0].store.NewUpload(block.UploadOptions{}) // an upload stays with one zone
		for batch := range slices.Chunk(blocks, 4) {                // too few bytes in flight to measure the zones
			c.nodes[0].continueUpload(upload, refOf(1), batch)
		}
		forwarder, _ := c.forwarderAndThird()
		if n := forwarder.store.Forwarder.Backlog().Blocks; (n > forwardMax) != (mutant != "") {
			t.Errorf("mutant %q: a backlog of %d blocks", mutant, n)
		}
		c.Run(2 * time.Minute)
		c.wantAll(blocks...)
		if n := c.Sched.Counter("block_resync_total"); n > 0 {
			t.Errorf("%v blocks were left to resync", n)
		}
	}
}

// An upload leaves a zone that is cut off or very slow, whichever zone it chose first.
func TestUploadAvoidsSlowZone(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("block: no hedged write") {
		var slowest time.Duration
		for _, zone := range []string{"b", "c"} {
			for _, cutOff := range []bool{false, true} {
				c := newHomeCluster(t, mutant, 20e6, 20e6, 20e6)
				c.nodes[0].upload(block.UploadOptions{}, 1, some(3, 900_000))
				err := c.Model.SetZoneRates(zone, 20e6, 500e3)
				if cutOff {
					err = c.Model.Isolate(zone + "1")
				}
				if err != nil {
					t.Fatal(err)
				}
				took, _ := c.nodes[0].upload(block.UploadOptions{}, 2, some(6, 1_000_000))
				slowest = max(slowest, took)
			}
		}
		if (slowest > 15*time.Second) != (mutant != "") {
			t.Errorf("mutant %q: the slowest upload took %v", mutant, slowest)
		}
	}
}

// A deduplicated block is acknowledged only if a write quorum has intact copies. Otherwise it is sent.
func TestDuplicateNeedsIntactQuorum(t *testing.T) {
	c := newHomeCluster(t, "", 20e6, 20e6, 20e6)
	blocks, opts := some(1, 100_000), block.UploadOptions{SingleBlock: true, Deduplicate: true}
	c.nodes[0].upload(opts, 1, blocks)
	c.Run(time.Second)
	for _, h := range c.nodes[1:] {
		h.Jobs.Find(repair.ResyncJob).Pause()
		h.must(func(ctx context.Context, s *testStore) error {
			return s.disk.Remove(ctx, block.HashOf(blocks[0]))
		})
	}
	c.nodes[0].upload(opts, 2, blocks)
	if !c.nodes[1].whole(block.HashOf(blocks[0])) && !c.nodes[2].whole(block.HashOf(blocks[0])) {
		t.Error("acknowledged with a single copy")
	}
}

// An upload that may not deduplicate takes as long as that of new content, so only a repetition skips the disk.
func TestCopyOfAnotherOwnerIsWrittenAgain(t *testing.T) {
	c := newHomeCluster(t, "", 20e6, 20e6, 20e6)
	blocks := some(1, 100_000)
	for i, step := range []struct {
		owner     byte
		isSkipped bool
	}{{owner: 1}, {owner: 2}, {owner: 2, isSkipped: true}} {
		c.nodes[0].upload(block.UploadOptions{SingleBlock: true}, step.owner, blocks)
		c.Run(time.Second)
		if skipped := c.Sched.Counter("block_duplicates_total"); (skipped > 0) != step.isSkipped {
			t.Errorf("upload %d: %v writes were skipped", i, skipped)
		}
	}
	c.wantAll(blocks...)
}
