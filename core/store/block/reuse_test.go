package block_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/store/block"
	"granary/core/store/block/repair"
)

// Repair takes a block from a file that has no record, also on a full node, and fetches it only if that is damaged.
func TestRepairReusesLocalFile(t *testing.T) {
	for _, tc := range []struct {
		full, damaged bool
		fetches       float64
	}{{}, {full: true}, {damaged: true, fetches: 1}} {
		runCodedStory(t, 3, func(c *codedCluster) {
			c.pause(repair.ScrubJob)
			c.pause(repair.ResyncJob)
			c.overwrite(0, c.fullCopy())
			if tc.damaged {
				c.nodes[0].disk.FlipBit(c.hash, 1)
			}
			c.placeCopies(refOf(1), 1, 2)
			c.place(0, nil, refOf(1))
			c.nodes[0].full = tc.full
			c.resume(repair.ResyncJob)
			c.Run(time.Minute)

			c.wantFiles("after the repair", "copy copy copy")
			c.nodes[0].wantMissing(0)
			fetched, reused := c.Sched.Counter("block_resync_total"), c.Sched.Counter("block_reused_total")
			c.check(fetched == tc.fetches && reused == 1-fetched, "%+v: fetched %v, reused %v", tc, fetched, reused)
		})
	}
}

// A write whose directory sync has failed leaves a readable file that a power cut would remove.
func TestUnsyncedFileIsNotAdopted(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		n := c.nodes[0]
		n.disk.Interrupt = func() { n.disk.FailNthSync(0) }
		err := n.do(func(ctx context.Context, s *testStore) error {
			return s.putLocal(ctx, c.hash, c.fullCopy(), refOf(1), c.View.Plan())
		})
		if err == nil || n.disk.Peek(c.hash) == nil {
			t.Fatalf("the write left no unsynced file: %v", err)
		}
		c.placeCopies(refOf(1), 1, 2)
		c.place(0, nil, refOf(1))
		n.store.StartScrub()
		c.Run(time.Minute)
		_, present, err := n.store.Local.Index.Holding(c.hash)
		c.check(!present && err == nil, "the file was recorded (%v)", err)
	}, "block: an unsynced file is adopted")
}

// A file that is gone at a start is fetched without a read or a scrub, even if the node crashes again at once.
func TestStartFindsVanishedFile(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.placeCopies(refOf(1), 0, 1, 2)
		c.overwrite(0, nil)
		n := c.nodes[0]
		n.must(func(ctx context.Context, s *testStore) error { // a write to the same directory syncs the removal
			return s.disk.Write(ctx, [32]byte{c.hash[0]}, []byte{0})
		})
		for range 2 {
			n.crash()
			n.boot()
		}
		c.connect()
		c.wantFiles("after the start", "copy copy copy")
	}, "block: a start ignores vanished files")
}

// A disk that refuses writes still has its other files adopted, even if their hashes resemble that of a failed write.
func TestFailedWritesDoNotHinderAdoption(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		n := c.nodes[0]
		c.overwrite(0, c.fullCopy())
		wanted, content := c.hash, c.data
		for i := 0; c.hash == wanted || [2]byte(c.hash[:]) != [2]byte(wanted[:]); i++ {
			c.setContent(fmt.Append(nil, i))
		}
		n.disk.Interrupt = func() { n.disk.FailNthSync(0) }
		err := n.do(func(ctx context.Context, s *testStore) error {
			return s.putLocal(ctx, c.hash, c.fullCopy(), refOf(2), c.View.Plan())
		})
		c.check(errors.Is(err, block.ErrDisk), "the write returned %v", err)

		c.setContent(content)
		c.place(0, nil, refOf(1))
		c.Run(time.Minute)
		_, present, err := n.store.Local.Index.Holding(c.hash)
		c.check(present, "the file was not recorded (%v)", err)
	})
}
