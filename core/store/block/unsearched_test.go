package block_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
	"granary/core/store/table/replica"
	"granary/sim/disk"
	"granary/sim/sched"
)

// partlyListedDisk omits one block from its listings, like a disk with an unreadable page in a pack.
type partlyListedDisk struct {
	block.Disk
	hidden block.Hash
}

func (d partlyListedDisk) List(ctx context.Context, shard byte) ([]block.Hash, error) {
	files, err := d.Disk.List(ctx, shard)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(files, func(h block.Hash) bool { return h == d.hidden }), local.ErrUnsearched
}

// newNodeWithTwoDisks returns the only node of a cluster. It repairs no blocks.
func newNodeWithTwoDisks(t *testing.T, wrap func(block.Disk) block.Disk) *testNode {
	c := newTestCluster(t, 1, sched.Options{Seed: 1})
	a := c.nodes[0]
	a.crash()
	a.more = []*disk.Image{disk.NewImage()}
	a.wrapMember = wrap
	a.watchesDisks = true
	a.boot()
	c.Run(time.Second)
	a.Jobs.Find(repair.ResyncJob).Pause()
	a.Jobs.Find(repair.ScrubJob).Pause()
	return a
}

// An incomplete listing stops neither the offline check nor a restore, and affects only the blocks that it
// omits.
func TestIncompleteListing(t *testing.T) {
	blocks := some(8, 500)
	hidden := block.HashOf(blocks[0])
	a := newNodeWithTwoDisks(t, func(d block.Disk) block.Disk { return partlyListedDisk{d, hidden} })
	a.must(func(ctx context.Context, s *testStore) (err error) {
		for _, data := range blocks {
			err = errors.Join(err, put(ctx, s, data, 1))
		}
		return err
	})

	var faults []error
	checker := local.OfflineChecker{
		Env:   a.Env,
		KV:    a.kv.Reader(),
		Rows:  local.RegisterTables(&replica.Registry{}),
		Disk:  a.store.disk,
		Fault: func(format string, args ...any) { faults = append(faults, fmt.Errorf(format, args...)) },
	}
	a.must(func(ctx context.Context, s *testStore) error {
		found, err := checker.Run(ctx)
		if err != nil || found.Blocks != 8 || len(faults) != 2 || !errors.Is(faults[0], local.ErrUnsearched) {
			t.Errorf("the check found %d blocks and the faults %v, and returned %v", found.Blocks, faults, err)
		}
		rest, err := local.OmitStored(ctx, s.disk, hidden[0], []block.Hash{hidden})
		if err != nil || len(rest) != 1 {
			t.Errorf("the search for the hidden block returned %v, %v", rest, err)
		}
		if gone, err := local.QueueMissingForRepair(ctx, s.kv, s.disk); err != nil || gone != 1 {
			t.Errorf("%d blocks were queued for repair, want 1: %v", gone, err)
		}
		return nil
	})
	if a.known(hidden) {
		t.Error("the hidden block is still recorded as present")
	}
}
