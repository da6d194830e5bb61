package block_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/store/block"
	"granary/core/store/block/array"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
	"granary/sim/disk"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// unsearchedDisk finds none of its files, like a disk with a pack that could not be scanned.
type unsearchedDisk struct{ block.Disk }

func (unsearchedDisk) Read(_ context.Context, _ block.Hash, dst []byte) ([]byte, error) {
	return dst, local.ErrUnsearched
}

func (unsearchedDisk) List(context.Context, byte) ([]block.Hash, error) { return nil, nil }

func (unsearchedDisk) Walk(context.Context, block.Position) ([]block.Position, block.Position, error) {
	return nil, block.Position{}, nil
}

// lastCopyCase is the state of a referenced block on the only node, and what happens to it.
type lastCopyCase struct {
	files      [2]string // on each disk
	fault      string    // of the second disk
	isRecorded bool
	event      string
}

// TestLastCopySurvives tries every state of a block on a node with two disks. Whatever the records say, and whichever
// file is found first, an intact file is neither removed nor marked lost.
func TestLastCopySurvives(t *testing.T) {
	testtier.SkipSlow(t)
	files := []string{"none", "intact", "corrupt"}
	for n := range len(files) * len(files) {
		for _, fault := range []string{"none", "offline", "unsearched", "read errors"} {
			for _, event := range []string{"mark lost", "refused write", "check"} {
				for _, isRecorded := range []bool{false, true} {
					tc := lastCopyCase{[2]string{files[n/len(files)], files[n%len(files)]}, fault, isRecorded, event}
					t.Run(fmt.Sprint(tc), tc.run)
				}
			}
		}
	}
}

func (tc lastCopyCase) run(t *testing.T) {
	c := newTestCluster(t, 1, sched.Options{Seed: 1})
	a, data := c.nodes[0], some(1, 500)[0]
	h, intact := block.HashOf(data), append(slices.Clone(data), 0)
	a.crash()
	a.more = []*disk.Image{disk.NewImage()}
	a.boot()
	c.Run(time.Second)
	a.Jobs.Find(repair.ResyncJob).Pause()
	a.must(func(ctx context.Context, s *testStore) error {
		err := errors.Join(put(ctx, s, data, 1), s.disk.Remove(ctx, h))
		if !tc.isRecorded {
			err = errors.Join(err, s.Local.Reconcile(ctx, h))
		}
		for i, member := range s.Local.MemberDisks() {
			if stored := map[string][]byte{"intact": intact, "corrupt": intact[1:]}[tc.files[i]]; stored != nil {
				err = errors.Join(err, member.Disk.Write(ctx, h, stored))
			}
		}
		return err
	})
	a.more[0].Dead = tc.fault == "offline"
	a.more[0].FailsReads = tc.fault == "read errors"
	if tc.fault == "unsearched" {
		a.replaceSecondDisk(unsearchedDisk{a.store.Local.MemberDisks()[1].Disk})
	}

	hasCopy := slices.Contains(tc.files[:], "intact")
	switch tc.event {
	case "mark lost":
		// A presence record prevents the first attempt, even if it is wrong.
		hidesNothing := tc.fault == "none" || (tc.fault == "read errors" && tc.files[1] == "none")
		mayHaveCopy := hasCopy || !hidesNothing
		if err := a.markLost(h); (err == nil && mayHaveCopy) || (err != nil && !mayHaveCopy && !tc.isRecorded) {
			t.Errorf("marking the block lost returned %v", err)
		}
	case "refused write":
		if err := errors.Join(a.release(2, h), a.put(data, 2)); !errors.Is(err, block.ErrReferenceDeleted) {
			t.Errorf("the write of an aborted upload returned %v", err)
		}
	case "check":
		err := a.do(func(ctx context.Context, s *testStore) error { return s.Local.Reconcile(ctx, h) })
		if err != nil && tc.fault != "offline" {
			t.Errorf("the check returned %v", err)
		}
	}
	if hasCopy && !bytes.Equal(a.disk.Peek(h), intact) && !bytes.Equal(a.more[0].Peek(h), intact) {
		t.Error("the last copy was removed")
	}
}

// replaceSecondDisk puts another disk in use in place of the node's second one.
func (tn *testNode) replaceSecondDisk(d block.Disk) {
	tn.must(func(_ context.Context, s *testStore) error {
		disks := s.disk.(*array.Array)
		disks.TakeOffline("disk 1", block.ErrDisk)
		disks.BringOnline("disk 1", d, 1<<40)
		return nil
	})
}

// A node has lost its metadata but kept its disk, and no other node has the block. Repair must not wait for a scrub.
func TestRepairAdoptsUnrecordedLastCopy(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		c.pause(repair.ScrubJob)
		c.overwrite(0, c.fullCopy())
		for i := range c.nodes {
			c.place(i, nil, refOf(1))
		}
		c.Run(10 * time.Minute)
		c.wantFiles("after the repair", "copy copy copy")
	}, "block: repair ignores unrecorded files")
}

// A copy with a read error gives way neither to the fragment of an upload, nor to one on another disk.
func TestFragmentSparesCopyWithReadError(t *testing.T) {
	runCodedStory(t, 3, func(c *codedCluster) {
		a := c.nodes[0]
		a.crash()
		a.more = []*disk.Image{disk.NewImage()}
		a.boot()
		c.Run(time.Second)
		c.pause(repair.ScrubJob)
		c.pause(repair.ResyncJob)
		c.place(0, c.fullCopy(), refOf(1))
		failing, other := a.disk, 1
		if failing.Peek(c.hash) == nil {
			failing, other = a.more[0], 0
		}
		failing.FailsReads = true

		fragment := c.fragment(2, 0)
		a.must(func(ctx context.Context, s *testStore) error {
			return errors.Join(s.Local.MemberDisks()[other].Disk.Write(ctx, c.hash, fragment),
				s.Local.Reconcile(ctx, c.hash), s.Local.MemberDisks()[other].Disk.Remove(ctx, c.hash))
		})
		err := a.do(func(ctx context.Context, s *testStore) error {
			return s.putLocal(ctx, c.hash, fragment, codedRef(2), c.View.Plan())
		})
		c.check(errors.Is(err, block.ErrReadFailed), "the upload of a fragment returned %v", err)
		c.check(bytes.Equal(failing.Peek(c.hash), c.fullCopy()), "the last copy is gone")
	})
}

// A disk that cannot be searched does not stop the search for lost references. The block may be on it, and so
// gets one.
func TestReferenceIsRestoredForUnsearchedDisk(t *testing.T) {
	a, h := newNodeWithTwoDisks(t, nil), block.Hash{1}
	for want := range 2 {
		a.must(func(ctx context.Context, s *testStore) error {
			_, err := s.Local.RestoreReference(ctx, h, refOf(1))
			return err
		})
		if got := a.refers(h); got != want {
			t.Errorf("the block has %d references, want %d", got, want)
		}
		a.replaceSecondDisk(unsearchedDisk{a.store.Local.MemberDisks()[1].Disk})
	}
}
