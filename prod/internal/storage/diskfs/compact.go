package diskfs

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"granary/prod/internal/system/durable"
)

// Compact moves a few MiB out of a pack that has many removed blocks, so that Maintain can eventually delete it. The
// caller limits the rate by pausing between calls. If there is no such pack, it makes no system call.
func (d *Disk) Compact(ctx context.Context) error {
	if !d.packs.NeedsCompaction() {
		d.compaction.pause.Store(Pause{})
		return nil
	}
	err := d.changePacksInSlot(ctx, func(dir durable.Dir) error {
		return d.packs.Compact(ctx, dir, d.hasRoomToCompact)
	})
	if err != nil {
		d.quota.NoteError(err)
		return fmt.Errorf("compact the packs of %s: %w", d.opts.Root, err)
	}
	return nil
}

// CompactionBacklog returns the number of bytes that Compact has yet to move. It needs no I/O.
func (d *Disk) CompactionBacklog() int64 { return d.packs.CompactionBacklog() }

// hasRoomToCompact reports whether compaction may write size bytes. On some file systems nothing else frees space, so
// it may borrow half of the reserve. The metadata needs the other half for deletions. If it is known to share the file
// system, it gets another quarter, for the repairs on which garbage collection depends.
func (d *Disk) hasRoomToCompact(size int64) bool {
	space, err := d.quota.MeasureSpace(d.opts.Root, d.opts.Reserve)
	loan := space.Reserve / 2
	if d.quota == d.opts.MetadataQuota {
		loan = space.Reserve / 4
	}
	switch {
	case err != nil:
	case size > space.Spare()+loan:
		d.warnOfPausedCompaction("the disk is full", "free 256 MiB on it by removing other files, or enlarge it")
	case !d.compaction.spend(d.env.Now(), space, d.written.Load(), size):
		d.warnOfPausedCompaction("it frees no space", "delete old snapshots or reflink copies of the file system")
	default:
		d.compaction.pause.Store(Pause{})
		return true
	}
	return false
}

// Pause explains why compaction is paused, and how to let it resume, in one clause each.
type Pause struct{ Cause, Remedy string }

// CompactionPause returns the zero value unless compaction is paused on a file system that needs it to free space. It
// needs no I/O.
func (d *Disk) CompactionPause() Pause {
	if d.suitsPacks {
		return Pause{}
	}
	pause, _ := d.compaction.pause.Load().(Pause)
	return pause
}

// AwaitsCompaction reports whether the disk has removed blocks whose space only Compact may be able to free.
// Unlike CompactionPause, it does not depend on the last call of Compact. It needs no I/O.
func (d *Disk) AwaitsCompaction() bool { return !d.suitsPacks && d.packs.NeedsCompaction() }

func (d *Disk) warnOfPausedCompaction(cause, remedy string) {
	d.compaction.pause.Store(Pause{Cause: cause, Remedy: remedy})
	if now := d.env.Now(); now >= d.compaction.nextWarning {
		d.compaction.nextWarning = now + compactionPeriod
		d.env.Warn("the compaction of packs is paused", "at", d.opts.Root, "cause", cause, "remedy", remedy)
	}
}

// In each period, compaction may use up an eighth of the spare space, within these bounds in bytes. The lower one
// covers an extent of Btrfs, and the delay until it is freed.
const (
	compactionPeriod  = 24 * time.Hour
	compactionLossMin = 256 << 20
	compactionLossMax = 2 << 30
)

// compactionBudget keeps compaction from filling a file system whose snapshots retain the old packs. It is renewed
// regularly, because other programs may have taken the space. pack.Store.Compact serializes its use.
type compactionBudget struct {
	peak  int64 // the highest sum of free space and written blocks in this period, in bytes
	moved int64 // bytes since that peak

	periodEnd, nextWarning time.Duration

	pause atomic.Value // a Pause; see CompactionPause
}

// spend reports whether size bytes may be moved, and if so counts them. written is the total of all other writes.
func (b *compactionBudget) spend(now time.Duration, space Space, written, size int64) bool {
	level := space.Free + written
	if level >= b.peak || now >= b.periodEnd {
		b.peak = level
		b.moved = 0
		b.periodEnd = now + compactionPeriod
	}
	if lost := min(b.moved, b.peak-level); lost >= min(max(space.Spare()/8, compactionLossMin), compactionLossMax) {
		return false
	}
	b.moved += size
	return true
}
