package block_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"granary/core/store/block"
	"granary/core/store/block/array"
	"granary/core/store/block/disktest"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
	"granary/sim/disk"
	"granary/sim/sched"
)

// addSecondDisk restarts the node with another disk, and waits until the disk has its share of the blocks.
func (tn *testNode) addSecondDisk() {
	tn.crash()
	tn.more = []*disk.Image{disk.NewImage()}
	tn.boot()
	tn.awaitNamesOnlyScrub()
}

// pollDisks asks for the usage of the node's disks, as the health monitor does periodically.
func (tn *testNode) pollDisks() {
	tn.must(func(ctx context.Context, s *testStore) error { _, err := s.disk.Usage(ctx); return err })
}

// A pause stops the verification, but not the rebuild of a failed disk.
func TestDiskIsRebuiltWhileScrubIsPaused(t *testing.T) {
	c := clusterWithBlocks(t, sched.Options{Seed: 6}, some(40, 5000))
	a := c.nodes[0]
	a.addSecondDisk()
	job := a.Jobs.Find(repair.ScrubJob)
	job.SetSpeedLimit(5000)
	a.store.StartScrub()
	c.Run(5 * time.Second)
	job.Pause()
	c.Run(time.Minute)
	if pass, _ := a.store.ScrubStatus(); pass.Names || pass.Ended != 0 || pass.Disks[0].Checked == 0 {
		t.Fatalf("the pass is not paused halfway: %+v", pass)
	}

	a.must(func(_ context.Context, s *testStore) error {
		s.disk.(*array.Array).TakeOffline("disk 1", block.ErrDisk)
		return nil
	})
	c.Run(2 * time.Minute)
	if pass, _ := a.store.ScrubStatus(); !pass.Names || len(a.disk.Files()) != 40 {
		t.Errorf("the remaining disk has %d blocks; pass %+v", len(a.disk.Files()), pass)
	}

	job.Resume()
	c.Run(2 * time.Minute)
	if pass, _ := a.store.ScrubStatus(); pass.Names || pass.Ended == 0 {
		t.Errorf("the verification has not resumed: %+v", pass)
	}
}

// Blocks leave a disk in the order of its walk.
func TestBlocksMoveInDiskOrder(t *testing.T) {
	c := newTestCluster(t, 1, sched.Options{Seed: 6})
	a := c.nodes[0]
	preload(some(100, 99), a)
	var want, moved []block.Hash
	a.must(func(ctx context.Context, s *testStore) (err error) {
		want, err = disktest.WalkAll(ctx, s.disk)
		return err
	})

	a.crash()
	a.more, a.drain = []*disk.Image{disk.NewImage()}, true
	a.more[0].OnChange = func(h block.Hash) { moved = append(moved, h) }
	a.boot()
	a.awaitNamesOnlyScrub()

	// Several moves overlap, so neighbors may change places.
	overlap := a.store.Local.MemberDisks()[0].ScrubChecksMax() - 1
	for i, h := range want {
		if at := slices.Index(moved, h); at < max(0, i-overlap) || at > i+overlap {
			t.Errorf("block %d of the walk was moved as number %d", i, at)
		}
	}
	if slices.IsSortedFunc(want, block.Hash.Compare) {
		t.Error("the walk is in the order of hashes, so the test shows nothing")
	}
}

// A read-only disk holds up neither repairs, nor scrubs, nor removals. Once it is writable, it gets its blocks back.
func TestReadOnlyDisk(t *testing.T) {
	blocks := some(40, 5000)
	c := clusterWithBlocks(t, sched.Options{Seed: 6}, blocks[:30])
	a := c.nodes[0]
	a.addSecondDisk()
	stuck, other := a.more[0].Files(), a.disk.Files()
	a.more[0].ReadOnly = true
	a.more[0].FlipBit(stuck[0], 999)
	for _, b := range blocks[30:] {
		if err := a.put(b, 1); err != nil {
			t.Fatal(err)
		}
	}
	if err := a.release(1, stuck[1], other[0]); err != nil {
		t.Fatal(err)
	}
	c.Run(time.Minute)
	if pass := a.runFullScrub(); pass.Disks[1].Bad != 1 || pass.Disks[1].Failed != "" || pass.Missing != 0 {
		t.Errorf("the scrub of the read-only disk: %+v", pass)
	}
	c.Run(30 * time.Minute)
	if a.disk.Peek(stuck[0]) == nil || a.disk.Peek(other[0]) != nil ||
		a.Jobs.Find(repair.BlockGCJob).State().Error != "" {
		t.Error("the corrupt block was not repaired onto the other disk, or the deleted blocks were not removed")
	}
	a.must(func(ctx context.Context, s *testStore) error { return s.Local.VerifyLocalCopy(ctx, stuck[0]) })

	a.more[0].ReadOnly = false
	a.pollDisks()
	a.awaitNamesOnlyScrub()
	for _, h := range a.disk.Files() {
		if a.store.disk.(*array.Array).HomeDisk(h) != 0 {
			t.Errorf("block %v has not moved home", h)
		}
	}
	a.must(func(ctx context.Context, s *testStore) error { return s.Local.VerifyLocalCopy(ctx, stuck[0]) })
}

// On a single node, the blocks of an absent disk cannot be marked lost. They are back as soon as the disk is, even if
// it is read-only.
func TestLateDisk(t *testing.T) {
	c := newTestCluster(t, 1, sched.Options{Seed: 7})
	a, blocks := c.nodes[0], some(20, 5000)
	for _, b := range blocks {
		if err := a.put(b, 1); err != nil {
			t.Fatal(err)
		}
	}
	a.addSecondDisk()
	late := a.more[0]
	a.crash()

	// The power cut brings back some of the files that had moved to the late disk.
	away := slices.DeleteFunc(late.Files(), func(h block.Hash) bool { return a.disk.Peek(h) != nil })
	late.Dead = true
	a.boot()
	c.Run(time.Minute)
	if n, err := a.store.CountUnavailable(); err != nil || n != int64(len(away)) {
		t.Errorf("%d blocks are unavailable, want %d; %v", n, len(away), err)
	}
	if a.do(func(ctx context.Context, s *testStore) error {
		rejections, err := s.MarkLost(ctx, away[:1])
		return errors.Join(append(rejections, err)...)
	}) == nil {
		t.Error("a block on the absent disk was marked lost")
	}

	late.Dead, late.ReadOnly = false, true
	a.must(func(_ context.Context, s *testStore) error {
		d, err := disk.Open(a.Env, late)
		s.disk.(*array.Array).BringOnline("disk 1", d, 1<<40)
		return err
	})
	c.Run(time.Second)
	if n, err := a.store.CountUnavailable(); err != nil || n != 0 {
		t.Errorf("%d blocks are still unavailable; %v", n, err)
	}
	c.wantAll(blocks...)
}

// An old fragment that cannot be removed from a read-only disk must not be moved over the copy on its home disk.
func TestReadOnlyFragmentDoesNotReplaceCopy(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		h := c.nodes[0]
		c.pause(repair.ResyncJob)
		h.crash()
		h.more, h.drain = []*disk.Image{disk.NewImage()}, true
		h.boot()
		h.Jobs.Find(repair.ResyncJob).Pause()
		c.place(0, c.fullCopy(), refOf(1))
		h.must(func(ctx context.Context, s *testStore) error {
			defer func() { h.disk.ReadOnly = true }()
			return s.Local.MemberDisks()[0].Disk.Write(ctx, c.hash, c.fragment(2, 0))
		})
		h.store.StartScrub()
		c.Run(time.Second)
		c.check(bytes.Equal(h.more[0].Peek(c.hash), c.fullCopy()), "the copy was replaced")
	})
}

// A corrupt file that cannot be repaired counts against its disk until the operator gives the block up.
func TestCorruptionWarningEndsWithLostBlock(t *testing.T) {
	c := newTestCluster(t, 1, sched.Options{Seed: 8})
	a, data := c.nodes[0], some(1, 5000)[0]
	if err := a.put(data, 1); err != nil {
		t.Fatal(err)
	}
	a.disk.FlipBit(block.HashOf(data), 999)
	for range 2 {
		c.Run(time.Minute)
		if a.runFullScrub(); len(a.store.CorruptDisks()) != 1 {
			t.Errorf("corrupt disks: %v", a.store.CorruptDisks())
		}
	}
	if err := a.markLost(block.HashOf(data)); err != nil {
		t.Fatal(err)
	}
	c.Run(time.Second)
	if a.runFullScrub(); len(a.store.CorruptDisks()) != 0 {
		t.Errorf("corrupt disks after the block was marked lost: %v", a.store.CorruptDisks())
	}
}

// Blocks leave a disk whose space the metadata needs, even if their next choice is full. They return only when the
// pressure has ended.
func TestBlocksGiveWayToMetadata(t *testing.T) {
	c := newTestCluster(t, 1, sched.Options{Seed: 6})
	a, blocks := c.nodes[0], some(40, 5000)
	putAll := func(blocks [][]byte) {
		for _, b := range blocks {
			if err := a.put(b, 1); err != nil {
				t.Fatal(err)
			}
		}
	}
	setPressure := func(pressure local.SpacePressure) {
		a.must(func(_ context.Context, s *testStore) error {
			s.disk.(*array.Array).SetPressure("disk 0", pressure)
			return nil
		})
		c.Run(time.Minute)
	}
	a.crash()
	a.more = []*disk.Image{disk.NewImage(), disk.NewImage()}
	a.more[0].Capacity = 1
	a.boot()
	putAll(blocks[:20])
	c.Run(time.Minute)

	setPressure(local.Evacuate)
	if n := len(a.disk.Files()); n != 0 {
		t.Errorf("%d blocks were not evacuated", n)
	}
	setPressure(local.AvoidWrites)
	putAll(blocks[20:])
	if n := len(a.disk.Files()); n != 0 {
		t.Errorf("%d blocks were written or moved to the disk under pressure", n)
	}
	setPressure(local.NoPressure)
	a.runFullScrub()
	if len(a.disk.Files()) == 0 {
		t.Error("no block has returned")
	}
	c.wantAll(blocks...)
}
