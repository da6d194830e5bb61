package block_test

import (
	"context"
	"testing"
	"time"

	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/sim/disk"
	"granary/sim/sched"
)

// incompleteDisk reports its files of one byte as incomplete.
type incompleteDisk struct{ block.Disk }

func (d incompleteDisk) Read(ctx context.Context, h block.Hash, dst []byte) ([]byte, error) {
	got, err := d.Disk.Read(ctx, h, dst)
	if len(got) == len(dst)+1 {
		return dst, local.ErrIncomplete
	}
	return got, err
}

// A scrub removes an incomplete file only if its block is unreferenced, or intact on another disk.
func TestScrubKeepsLastIncompleteFile(t *testing.T) {
	c := newTestCluster(t, 1, sched.Options{Seed: 1})
	a, blocks := c.nodes[0], some(3, 5000)
	last := block.HashOf(blocks[0])
	spare := block.HashOf(blocks[1])
	unreferenced := block.HashOf(blocks[2])
	a.crash()
	a.more, a.drain = []*disk.Image{disk.NewImage()}, true
	a.wrapMember = func(d block.Disk) block.Disk { return incompleteDisk{d} }
	a.boot()
	c.Run(time.Minute)
	for _, b := range blocks[:2] {
		if err := a.put(b, 1); err != nil {
			t.Fatal(err)
		}
	}
	a.must(func(ctx context.Context, s *testStore) error { return s.disk.Remove(ctx, last) })
	for _, h := range []block.Hash{last, spare, unreferenced} {
		a.must(func(ctx context.Context, s *testStore) error {
			return s.Local.MemberDisks()[0].Disk.Write(ctx, h, []byte{1})
		})
	}

	for range 2 {
		a.runFullScrub()
		c.Run(25 * time.Hour)
	}
	if left := a.disk.Files(); len(left) != 1 || left[0] != last || a.more[0].Peek(spare) == nil {
		t.Errorf("the incomplete files are %v, want only %v; the intact ones are %v", left, last, a.more[0].Files())
	}
}
