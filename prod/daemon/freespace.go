package daemon

import (
	"cmp"
	"fmt"
	"sync"
	"time"

	"granary/core/store/table/replica"
	"granary/prod/diskfs"
)

// metadataSpaceChecker checks whether the metadata store has free space for small objects and K2V items. They are
// subject to the same reserve as blocks. Deletions and the metadata of larger objects may use the reserve.
type metadataSpaceChecker struct {
	path          string
	reserve       int64
	freePageBytes func() int64
	snapshots     *snapshotSpace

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

// check returns an error if the metadata store has no free space outside the reserve.
func (r *metadataSpaceChecker) check() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := time.Now(); now.Sub(r.checkedAt) >= spaceCheckInterval {
		r.checkedAt, r.lastErr = now, r.checkUncached()
	}
	return r.lastErr
}

func (r *metadataSpaceChecker) checkUncached() error {
	_, free, err := diskfs.UsableSpace(r.path, r.reserve)
	if err != nil {
		return fmt.Errorf("cannot determine the free space of %s: %w", r.path, err)
	}
	if err := diskfs.CheckInodes(r.path, r.reserve); err != nil { // the values of small objects need files too
		return fmt.Errorf("%w: delete files or enlarge the file system", err)
	}
	// Free pages may be too scattered for large values. The file then grows, which must not use up the reserve.
	inside := r.freePageBytes() - deletionReserve
	if free > 0 || inside > 0 && r.hasHalfOfReserve() || r.snapshots.makeRoom(1) {
		return nil
	}
	return fmt.Errorf("%w: only the reserve is left: free up space on %s", replica.ErrFull, r.path)
}

// checkRepair is like check for rows of other replicas, which may use half of the reserve.
func (r *metadataSpaceChecker) checkRepair() error {
	full := r.check()
	if full == nil || r.hasHalfOfReserve() {
		return nil
	}
	return full
}

func (r *metadataSpaceChecker) hasHalfOfReserve() bool {
	total, free, err := diskfs.UsableSpace(r.path, -1)
	return err == nil && free > cmp.Or(r.reserve, diskfs.DefaultReserve(total))/2 &&
		diskfs.CheckInodes(r.path, -1) == nil
}

// measureFreeSpace implements bolt.Options.FreeSpace. Compaction may borrow three quarters of the reserve, so that
// it can still free space after repairs have used their half.
func (r *metadataSpaceChecker) measureFreeSpace() (spare, borrowable int64) {
	total, free, err := diskfs.UsableSpace(r.path, -1)
	if err != nil {
		return 0, 0
	}
	reserve := max(0, cmp.Or(r.reserve, diskfs.DefaultReserve(total)))
	return max(0, free-reserve), max(0, min(free, reserve)-reserve/4)
}
