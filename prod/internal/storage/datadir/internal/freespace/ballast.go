package freespace

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/telemetry"
)

const (
	// BallastName is the ballast's file in the data directory.
	BallastName = "BALLAST"
	// BallastMax is the size of the ballast on all but tiny file systems, in bytes. It covers the replay of the
	// write-ahead log and a new log, which take up to 12 MiB each, and leaves the rest for deletions.
	BallastMax = 2 * diskfs.QuotaReserve
	// BallastInterval is how often a running node tries to restore a released ballast.
	BallastInterval = time.Second
	// ballastRecheckInterval is how often it looks at a complete ballast, which an operator may have deleted.
	ballastRecheckInterval = 10 * time.Second
)

// Ballast is a file without content that holds disk space for the next start. A node must write to its metadata
// store before it can serve, and data.reserve does not keep other programs from filling the disk. All of the file is
// released only at a start, because a program that is still filling the disk would take the space at once.
//
// A quota that statfs does not show is reached without any reserve, so half of the file is released to serve as one.
// The quota then counts as reached until twice the ballast fits. A Ballast is safe for concurrent use.
//
// Source: the emergency ballast of CockroachDB.
type Ballast struct {
	// Quota is that of the data directory.
	Quota *diskfs.Quota

	dir string
	log *telemetry.Log
	// space returns the size and the free space that statfs reports, in bytes.
	space func() (total, free int64, err error)
	// completeAt is the time of the last Restore, or nil unless it found a complete file and no quota reached.
	completeAt atomic.Pointer[time.Time]

	mu        sync.Mutex // guards the file and notBefore; acquired while the store's writes are paused
	notBefore time.Time  // delays Restore after a failure
}

// NewBallast returns the ballast of a data directory, without creating its file.
func NewBallast(dir string, log *telemetry.Log) *Ballast {
	b := &Ballast{dir: dir, log: log, space: func() (int64, int64, error) { return diskfs.UsableSpace(dir, -1) }}
	b.Quota = &diskfs.Quota{Dir: dir, ReleaseSpace: b.releaseHalf}
	return b
}

// BallastSize returns the size of the ballast in a data directory, or 0 if it has none.
func BallastSize(dir string) int64 {
	info, err := os.Stat(filepath.Join(dir, BallastName))
	if err != nil {
		return 0
	}
	return info.Size()
}

// measure returns the current and the full size of the file, and the free space that statfs reports. The last two are
// zero if statfs fails, which the node's status reports.
func (b *Ballast) measure() (held, full, free int64) {
	total, free, _ := b.space()
	return BallastSize(b.dir), min(BallastMax, total/8), free
}

// resize replaces the file, since only a deletion is sure to need no space.
func (b *Ballast) resize(size int64) error {
	path := filepath.Join(b.dir, BallastName)
	err := os.Remove(path)
	if err == nil {
		err = durable.SyncDir(b.dir) // some file systems reuse the space only after a commit
	} else if errors.Is(err, os.ErrNotExist) {
		err = nil
	}
	if err != nil {
		return err
	}
	if size == 0 {
		return nil
	}
	return durable.AllocateFile(path, size)
}

// ReleaseIfDiskFull deletes the ballast if a start may need its space. It must precede the other methods.
// A failure is only logged, since the start may succeed anyway.
func (b *Ballast) ReleaseIfDiskFull() {
	held, full, free := b.measure()
	if held == 0 {
		return
	}
	want := full / 2
	if held < full {
		want = 2*full - held // the last run may have reached a quota
	}
	granted, err := b.Quota.Probe(want)
	if free >= full && (err != nil || granted >= full/2) {
		return
	}
	b.Release()
}

// Release deletes the ballast during a start. A failure is only logged.
func (b *Ballast) Release() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if held, _, _ := b.measure(); held == 0 {
		return
	}
	if err := b.resize(0); err != nil {
		b.log.Warn("cannot release the ballast file", "err", err)
		return
	}
	b.log.Warn("the disk is full; released the ballast file in order to start: free up space or delete objects",
		"data", b.dir)
}

func (b *Ballast) releaseHalf() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if held, full, _ := b.measure(); full > 0 && held > full/2 {
		b.log.Warn("the file system refuses writes although it reports free space; releasing half of the ballast "+
			"file: raise its quota or delete objects", "data", b.dir)
		if err := b.resize(full / 2); err != nil {
			b.log.Warn("cannot resize the ballast file", "err", err)
		}
	}
}

// NeedsRestore reports whether Restore may have work to do. It needs no I/O.
func (b *Ballast) NeedsRestore() bool {
	at := b.completeAt.Load()
	return at == nil || b.Quota.IsReached() || time.Since(*at) >= ballastRecheckInterval
}

// Restore lets the ballast grow to half of the space that would be free without it, so that a disk that fills up again
// still allows a start. It also notices that a quota is no longer reached. Either can take all free space for a moment,
// and therefore runs inside pauseWrites. If it has probed a quota that is still reached, it returns the number of bytes
// that must be freed to end that.
func (b *Ballast) Restore(pauseWrites func(func())) (missing int64) {
	held, full, free := b.measure()
	isDue := chooseSize(held, full, free) > held
	b.completeAt.Store(nil)
	if b.Quota.IsReached() {
		isDue = held == 0 || b.Quota.IsProbeDue()
	} else if full > 0 && held >= full {
		b.completeAt.Store(new(time.Now()))
	}
	if !isDue {
		return 0
	}
	pauseWrites(func() {
		var err error
		if missing, err = b.grow(); err != nil && !b.Quota.NoteError(err) {
			b.log.Warn("cannot create the ballast file, so the node may be unable to start on a full disk", "err", err)
		}
	})
	return missing
}

func (b *Ballast) grow() (missing int64, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Now().Before(b.notBefore) {
		return 0, nil
	}
	held, full, free := b.measure()
	if b.Quota.IsReached() {
		free, err = b.Quota.Probe(2*full - held)
		if err == nil && b.Quota.IsReached() {
			missing = 2*full - held - free
		}
	}
	if size := chooseSize(held, full, free); size > held {
		err = b.resize(size)
	}
	if err != nil && !durable.IsOutOfSpace(err) {
		b.notBefore = time.Now().Add(time.Minute)
	}
	return missing, err
}

// chooseSize returns the size that the ballast should have. It does not replace the file for a small gain.
func chooseSize(held, full, free int64) int64 {
	size := min(full, (held+free)/2)
	if size < full && size < held+full/16 {
		return held
	}
	return size
}
