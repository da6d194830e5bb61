package diskfs

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/disktest"
	"granary/core/store/block/local"
)

// Compaction works on a disk that is too full for writes, and on which new blocks are files.
func TestCompactionBorrowsFromReserve(t *testing.T) {
	for _, c := range []struct {
		freeEighths           int64 // of the reserve
		hasMetadata, wantMove bool
	}{{7, true, true}, {5, true, false}, {5, false, true}, {3, false, false}} {
		m := newMachine(t)
		m.opts.NoSync = true
		m.usePacks(true)
		_, d, stop := m.open()
		ctx := t.Context()
		kept := block.Hash{1}
		removed := block.Hash{2}
		mustSucceed(t, d.Write(ctx, kept, []byte("kept")), d.Write(ctx, removed, make([]byte, 9000)),
			d.Remove(ctx, removed))
		before, err := LocateBlocks(m.opts.Root)
		mustSucceed(t, err)

		// Unlike the file system's free space, that of a quota does not depend on other programs.
		d.opts.UsePacks = false
		d.quota.isReached = true
		d.quota.granted = QuotaReserve / 8 * c.freeEighths
		d.opts.Reserve = QuotaReserve
		if c.hasMetadata {
			d.opts.MetadataQuota = d.quota
		}
		mustSucceed(t, d.Compact(ctx), d.Maintain(ctx))
		_, statErr := os.Stat(before[0].Path)
		if got, err := d.Read(ctx, kept, nil); string(got) != "kept" || (statErr != nil) != c.wantMove {
			t.Errorf("%+v: read %q, %v; the old pack: %v", c, got, err, statErr)
		}
		if d.AwaitsCompaction() {
			t.Errorf("%+v: a file system that frees holes awaits compaction", c)
		}
		d.suitsPacks = false
		if d.AwaitsCompaction() == c.wantMove {
			t.Errorf("%+v: AwaitsCompaction returns %t", c, c.wantMove)
		}
		if cause := d.CompactionPause().Cause; (cause == "") != c.wantMove {
			t.Errorf("%+v: the cause of the pause is %q", c, cause)
		}
		stop()
	}
}

// The scrub must come across a quarantined record, or nothing would ever remove that of an interrupted write.
func TestWalkReturnsQuarantinedRecord(t *testing.T) {
	m, h := newMachine(t), block.Hash{1}
	m.opts.NoSync = true
	m.usePacks(true)
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) { mustSucceed(t, d.Write(ctx, h, make([]byte, 9000))) })
	all, err := LocateBlocks(m.opts.Root)
	mustSucceed(t, err, os.Truncate(all[0].Path, 5000))
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		for _, isKept := range []bool{true, false} {
			walked, walkErr := disktest.WalkAll(ctx, d)
			_, err := d.Read(ctx, h, nil)
			if slices.Contains(walked, h) != isKept || errors.Is(err, local.ErrIncomplete) != isKept {
				t.Errorf("kept %t: the walk has %v, and a read returns %v", isKept, walked, err)
			}
			mustSucceed(t, walkErr, d.Remove(ctx, h))
		}
	})
}

// Compaction pauses if the space of the moved records does not return, but not because of uploads.
func TestCompactionBudget(t *testing.T) {
	const step, total = 1 << 20, 10 << 30
	for hasSnapshot, want := range map[bool]int64{false: total, true: compactionLossMax} {
		var b compactionBudget
		var moved, written int64
		space := Space{Free: 1 << 40}
		for ; moved < total && b.spend(0, space, written, step); moved += step {
			space.Free, written = space.Free-step, written+step
			if hasSnapshot {
				space.Free -= step
			}
		}
		if moved != want || !b.spend(compactionPeriod, space, written, step) {
			t.Errorf("snapshot %t: moved %d bytes, want %d and more in the next period", hasSnapshot, moved, want)
		}
	}
}
