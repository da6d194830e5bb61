package diskfs

import (
	"cmp"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"granary/prod/internal/system/durable"
)

const (
	// QuotaReserve replaces a larger reserve while a quota is reached, in bytes. It is the space that the data
	// directory's ballast releases then.
	QuotaReserve = 32 << 20
	// statfsTolerance is the free space that a file system without a quota may report and yet refuse, in bytes.
	statfsTolerance = 16 << 20
	// resumeBytes is the space that a disk without metadata needs to accept blocks again after reaching a quota.
	resumeBytes = 16 << 20
)

// Space describes a file system, in bytes. Free includes the rest of the reserve.
type Space struct{ Total, Free, Reserve int64 }

// Spare returns the free space outside the reserve. It is negative if the reserve is partly used.
func (s Space) Spare() int64 { return s.Free - s.Reserve }

// Quota tracks a limit that statfs does not show, such as the quota of a user or of a Btrfs subvolume.
// From a write that is refused for space until a successful Probe, the quota is reached, and the file system
// has no spare space. It is safe for concurrent use.
type Quota struct {
	// Dir is a directory to which the limit applies.
	Dir string
	// ReleaseSpace, if not nil, is called by NoteError for each refusal.
	ReleaseSpace func()
	// ProbeSpace, if not nil, replaces durable.ProbeSpace. It is meant for tests, since a real quota needs root.
	ProbeSpace func(path string, limit int64) (int64, error)

	mu                    sync.Mutex
	isReached, wasReached bool
	granted               int64 // to the last probe, in bytes
	nextProbe             time.Time
}

// MeasureSpace returns the space of the file system that contains path. reserve is as in Options. If q is nil, or
// belongs to another file system, the result is that of statfs.
func (q *Quota) MeasureSpace(path string, reserve int64) (Space, error) {
	total, free, err := statSpace(path)
	s := Space{total, free, max(0, cmp.Or(reserve, DefaultReserve(total)))}
	if q.IsReached() && q.Covers(path) {
		q.mu.Lock()
		defer q.mu.Unlock()
		s.Reserve = min(s.Reserve, QuotaReserve)
		s.Free = min(s.Free, s.Reserve, q.granted)
	}
	return s, err
}

// Covers reports whether q is not nil, and path is on its file system.
func (q *Quota) Covers(path string) bool {
	var own, other syscall.Stat_t
	return q != nil && syscall.Stat(q.Dir, &own) == nil && syscall.Stat(path, &other) == nil && own.Dev == other.Dev
}

// NoteError reports whether err is a refusal for space that statfs does not explain. The quota is then reached.
func (q *Quota) NoteError(err error) bool {
	if !durable.IsOutOfSpace(err) {
		return false
	}
	if _, free, _ := statSpace(q.Dir); free <= statfsTolerance || CheckInodes(q.Dir, -1) != nil {
		return false
	}
	q.mu.Lock()
	q.isReached = true
	q.wasReached = true
	q.granted = 0
	q.mu.Unlock()
	if q.ReleaseSpace != nil {
		q.ReleaseSpace()
	}
	return true
}

// Probe allocates up to want bytes for a moment, during which other writes may be refused, and returns the free space.
// Afterwards the quota is reached if, and only if, the file system refused space that statfs reports as free.
func (q *Quota) Probe(want int64) (free int64, err error) {
	if _, free, err = statSpace(q.Dir); err != nil {
		return 0, err
	}
	want = min(want, free-statfsTolerance)
	probe, began := q.ProbeSpace, time.Now()
	if probe == nil {
		probe = durable.ProbeSpace
	}
	granted, err := probe(filepath.Join(q.Dir, ScratchPrefix+"space"), want)

	q.mu.Lock()
	defer q.mu.Unlock()
	q.nextProbe = time.Now().Add(min(50*time.Since(began), time.Minute))
	if err != nil {
		return 0, err
	}
	q.isReached, q.granted = granted < want, granted
	if q.isReached {
		q.wasReached, free = true, granted
	}
	return free, nil
}

// IsProbeDue reports whether the quota is reached and the last probe is old enough. Probes are rare where they are
// slow, as on a file system that cannot allocate space without writing it.
func (q *Quota) IsProbeDue() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.isReached && !time.Now().Before(q.nextProbe)
}

// IsReached reports whether q is not nil, and the file system counts as full.
func (q *Quota) IsReached() bool {
	if q == nil {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.isReached
}

// WasReached reports whether the quota has ever been reached, so that statfs is known to overstate the free space.
func (q *Quota) WasReached() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.wasReached
}

// Quota returns the disk's quota, which is Options.MetadataQuota if they share a file system.
func (d *Disk) Quota() *Quota { return d.quota }
