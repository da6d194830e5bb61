package freespace

import (
	"fmt"
	"sync"
	"time"

	"granary/core/service/health"
	"granary/core/store/table/replica"
	"granary/prod/internal/storage/diskfs"
)

// MetadataChecker checks whether the metadata store has free space for small objects and K2V items. They are
// subject to the same reserve as blocks. Deletions and the metadata of larger objects may use the reserve.
type MetadataChecker struct {
	Path    string // the data directory
	Reserve int64  // in bytes, as diskfs.UsableSpace takes it
	Quota   *diskfs.Quota
	// FreePageBytes returns the free space inside the metadata file.
	FreePageBytes func() int64
	// MakeRoom deletes expendable snapshots until that many bytes are free, and reports whether they are.
	MakeRoom func(bytes int64) bool

	mu        sync.Mutex
	checkedAt time.Time
	lastErr   error
}

const (
	// spaceCheckInterval is how long the result of a free space query is cached.
	spaceCheckInterval = 200 * time.Millisecond
	// deletionReserve is the free space inside the metadata file that is reserved for deletions, in bytes.
	deletionReserve = 32 << 20
)

// Check returns an error if the metadata store has no free space outside the reserve.
func (c *MetadataChecker) Check() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := time.Now(); now.Sub(c.checkedAt) >= spaceCheckInterval {
		c.checkedAt, c.lastErr = now, c.checkUncached()
	}
	return c.lastErr
}

func (c *MetadataChecker) checkUncached() error {
	space, err := c.Quota.MeasureSpace(c.Path, c.Reserve)
	if err != nil {
		return fmt.Errorf("cannot determine the free space of %s: %w", c.Path, err)
	}
	if err := diskfs.CheckInodes(c.Path, c.Reserve); err != nil { // the values of small objects need files too
		return fmt.Errorf("%w: delete files or enlarge the file system", err)
	}
	// Free pages may be too scattered for large values. The file then grows, which must not use up the reserve.
	inside := c.FreePageBytes() - deletionReserve
	if space.Spare() > 0 {
		return nil
	}
	fitsInFreePages := inside > 0 && c.hasHalfOfReserve()
	if fitsInFreePages || c.MakeRoom(1) {
		return nil
	}
	return fmt.Errorf("%w: only the reserve is left: free up space on %s", replica.ErrFull, c.Path)
}

// CheckRepair is like check for rows of other replicas, which may use half of the reserve. Its error wraps
// replica.ErrReserveLow if only a quarter is left, or less than the three allowances.
func (c *MetadataChecker) CheckRepair() error {
	full := c.Check()
	if full == nil || c.hasHalfOfReserve() {
		return nil
	}
	space, err := c.Quota.MeasureSpace(c.Path, c.Reserve)
	if err != nil || !replica.HasRoomForAllowances(space.Free, space.Reserve) {
		return fmt.Errorf("%w; %w", full, replica.ErrReserveLow)
	}
	return full
}

func (c *MetadataChecker) hasHalfOfReserve() bool {
	space, err := c.Quota.MeasureSpace(c.Path, c.Reserve)
	return err == nil && replica.HasRoomForRepair(space.Free, space.Reserve) && diskfs.CheckInodes(c.Path, -1) == nil
}

// MeasureDisk returns how far the metadata is from failing Check and CheckRepair, or the zero value if that is unknown.
// reclaimable returns the bytes that the node would free on the file system before then.
func (c *MetadataChecker) MeasureDisk(reclaimable func(diskfs.Space) int64) health.MetadataDisk {
	space, err := c.Quota.MeasureSpace(c.Path, c.Reserve)
	if err != nil {
		return health.MetadataDisk{}
	}
	disk := health.MetadataDisk{
		Total: space.Total,
		Free:  max(0, space.Spare()) + reclaimable(space),
	}
	if replica.HasRoomForRepair(space.Free, space.Reserve) {
		disk.Free += max(0, c.FreePageBytes()-deletionReserve)
		disk.RepairReserve = max(0, min(space.Free, space.Reserve)-space.Reserve/2)
	}
	return disk
}

// MeasureFreeSpace implements bolt.Options.FreeSpace. Compaction may borrow three quarters of the reserve, so that
// it can still free space after repairs have used their half. With less, as after the release of the ballast, it
// may borrow half of the rest.
func (c *MetadataChecker) MeasureFreeSpace() (spare, borrowable int64) {
	space, err := c.Quota.MeasureSpace(c.Path, c.Reserve)
	if err != nil {
		return 0, 0
	}
	kept := min(space.Reserve/4, max(space.Free/2, diskfs.QuotaReserve/4))
	return max(0, space.Spare()), max(0, min(space.Free, space.Reserve)-kept)
}
