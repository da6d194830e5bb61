package block_test

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/lib/kv"
	"granary/core/store/block"
	"granary/sim/sched"
)

// newMixedCluster returns three nodes, of which only the first compresses the blocks that it coordinates.
func newMixedCluster(t *testing.T) *testCluster {
	c := newTestCluster(t, 3, sched.Options{Seed: 1})
	c.compress = true
	c.nodes[0].crash()
	c.nodes[0].boot()
	c.Run(time.Minute)
	return c
}

// wantTotals checks the used and the saved bytes of a node, both as they were tracked and after a recount.
func (tn *testNode) wantTotals(when string, used, saved int) {
	tn.c.T.Helper()
	for _, how := range []string{"tracked", "recounted"} {
		if ix := tn.store.Local.Index; ix.UsedBytes() != int64(used) || ix.SavedBytes() != int64(saved) {
			tn.c.T.Errorf("%s, %s: %s uses %d bytes and saves %d, want %d and %d", when, how, tn.Name, ix.UsedBytes(),
				ix.SavedBytes(), used, saved)
		}
		tn.must(func(ctx context.Context, s *testStore) error { return s.Local.Index.RecountUsedBytes(ctx) })
	}
}

// The saving of a block is counted for as long as the block is present.
func TestCompressionSaving(t *testing.T) {
	const size = 20_000
	c, blocks := newMixedCluster(t), some(2, size)
	early := block.HashOf(blocks[0])
	late := block.HashOf(blocks[1])
	replica := c.nodes[1]
	put := func(data []byte) (stored, saved int) {
		c.nodes[0].must(func(ctx context.Context, s *testStore) error { return put(ctx, s, data, 1) })
		c.Run(time.Second)
		stored = len(replica.disk.Peek(block.HashOf(data)))
		if stored > size/10 {
			t.Fatalf("a compressible block of %d bytes is stored in %d", size, stored)
		}
		return stored, size + 1 - stored
	}

	earlyStored, earlySaved := put(blocks[0])
	lateStored, lateSaved := put(blocks[1])
	replica.wantTotals("after the writes", earlyStored+lateStored, earlySaved+lateSaved)
	replica.runFullScrub()
	replica.wantTotals("after a scrub", earlyStored+lateStored, earlySaved+lateSaved)

	c.Run(time.Second) // the next pass must have another start time
	replica.disk.FlipBit(late, 0)
	if pass := replica.runFullScrub(); pass.Disks[0].Bad != 1 {
		t.Errorf("the scrub of a corrupt compressed block found %+v", pass)
	}
	c.Run(resyncBackoffMax)
	replica.wantTotals("after a repair", earlyStored+lateStored, earlySaved+lateSaved)

	if err := c.nodes[0].release(1, early); err != nil {
		t.Fatal(err)
	}
	c.Run(2 * removeDelay)
	replica.wantTotals("after a removal", lateStored, lateSaved)
}

// At feature level 1, version 0.2 recorded only the size of a compressed block. The scrub adds the saving.
func TestScrubAddsSavingAfterUpgrade(t *testing.T) {
	c, data := newMixedCluster(t), some(1, 20_000)[0]
	h, replica := block.HashOf(data), c.nodes[1]
	c.nodes[0].must(func(ctx context.Context, s *testStore) error { return put(ctx, s, data, 1) })
	c.Run(time.Second)
	stored := len(replica.disk.Peek(h))
	replica.must(func(ctx context.Context, s *testStore) error {
		record := binary.BigEndian.AppendUint64(nil, uint64(stored))
		err := s.kv.Update(ctx, func(w kv.Writer) error { w.Put(presenceKey(h), record); return nil })
		return errors.Join(err, s.Local.Index.RecountUsedBytes(ctx))
	})
	replica.wantTotals("after the upgrade", stored, 0)

	if pass := replica.runFullScrub(); pass.Disks[0].Bad != 0 {
		t.Errorf("the scrub of an intact block found %+v", pass)
	}
	replica.wantTotals("after a scrub", stored, len(data)+1-stored)
}

// A crash between the replacement of a file and the commit of its record leaves a copy with the record of a differently
// compressed one. The scrub corrects the size, on which other nodes base their buffers for a repair.
func TestScrubCorrectsRecordedSize(t *testing.T) {
	c, data := newMixedCluster(t), some(1, 200_000)[0]
	h, plain := block.HashOf(data), append(slices.Clone(data), 0)
	c.nodes[0].must(func(ctx context.Context, s *testStore) error { return put(ctx, s, data, 1) })
	c.Run(time.Second)

	replica := c.nodes[1]
	replica.must(func(ctx context.Context, s *testStore) error { return s.disk.Write(ctx, h, plain) })
	if pass := replica.runFullScrub(); pass.Disks[0].Bad != 0 || pass.Disks[0].Checked != 1 {
		t.Errorf("the scrub of an intact block found %+v", pass)
	}
	replica.wantTotals("after the scrub", len(plain), 0)

	// The replicas now differ in size, and a repair succeeds even if only the larger copy is intact.
	c.nodes[0].disk.FlipBit(h, 0)
	c.nodes[2].must(func(ctx context.Context, s *testStore) error { return s.disk.Remove(ctx, h) })
	c.nodes[2].runFullScrub()
	c.Run(2 * resyncBackoffMax)
	c.wantAll(data)
}
