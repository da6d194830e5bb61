package diskfs

import (
	"context"
	"fmt"

	"granary/prod/internal/durable"
)

// Compact moves a few MiB out of a pack that has many removed blocks, so that Maintain can eventually delete it. The
// caller limits the rate by pausing between calls. If there is no such pack, it makes no system call.
func (d *Disk) Compact(ctx context.Context) error {
	if !d.packs.NeedsCompaction() {
		return nil
	}
	err := d.acquireSlot(ctx, d.writes)
	if err == nil {
		defer func() { <-d.writes }()
		err = d.changePacks(func(dir durable.Dir) error { return d.packs.Compact(ctx, dir, d.hasRoomToCompact) })
	}
	if err != nil {
		d.quota.NoteError(err)
		return fmt.Errorf("compact the packs of %s: %w", d.opts.Root, err)
	}
	return nil
}

// hasRoomToCompact reports whether compaction may write size bytes. On some file systems nothing else frees space, so
// it may borrow half of the reserve. The metadata needs the other half for deletions. If it is known to share the file
// system, it gets another quarter, for the repairs on which garbage collection depends.
func (d *Disk) hasRoomToCompact(size int64) bool {
	space, err := d.quota.MeasureSpace(d.opts.Root, d.opts.Reserve)
	loan := space.Reserve / 2
	if d.quota == d.opts.MetadataQuota {
		loan = space.Reserve / 4
	}
	return err == nil && size <= space.Spare()+loan
}
