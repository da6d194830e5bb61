package freespace

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"granary/prod/internal/diskfs"
	"granary/prod/internal/durable"
	"granary/prod/internal/telemetry"
)

const (
	// BallastName is the ballast's file in the data directory.
	BallastName = "BALLAST"
	// BallastMax is the size of the ballast on all but tiny file systems, in bytes. It covers the replay of the
	// write-ahead log and a new log, which take up to 12 MiB each, and leaves the rest for deletions.
	BallastMax = 64 << 20
	// BallastInterval is how often a running node tries to restore a released ballast.
	BallastInterval = time.Minute
)

// Ballast is a file without content that holds disk space for the next start. A node must write to its metadata
// store before it can serve, and data.reserve does not keep other programs from filling the disk. The file is
// released only at a start, because a program that is still filling the disk would take the space at once.
//
// Source: the emergency ballast of CockroachDB.
type Ballast struct {
	dir string
	log *telemetry.Log
	// space returns the size and the free space of the file system, in bytes.
	space func() (total, free int64, err error)
}

// NewBallast returns the ballast of a data directory, without creating its file.
func NewBallast(dir string, log *telemetry.Log) *Ballast {
	return &Ballast{dir, log, func() (int64, int64, error) { return diskfs.UsableSpace(dir, -1) }}
}

func ballastSize(diskTotal int64) int64 { return min(BallastMax, diskTotal/8) }

// ReleaseIfDiskFull deletes the ballast if the disk has less free space than the ballast holds. A failure is only
// logged, since the start may succeed anyway.
func (b *Ballast) ReleaseIfDiskFull() {
	total, free, err := b.space()
	if err == nil && free >= ballastSize(total) {
		return
	}
	if err == nil {
		err = os.Remove(filepath.Join(b.dir, BallastName))
	}
	if err == nil {
		b.log.Warn("the disk is full; released the ballast file in order to start: free up space or delete objects",
			"data", b.dir, "free", free)
		err = durable.SyncDir(b.dir) // some file systems reuse the space only after a commit
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		b.log.Warn("cannot release the ballast file", "err", err)
	}
}

// CreateIfRoom creates or completes the ballast, if that leaves twice its size free.
func (b *Ballast) CreateIfRoom() {
	path := filepath.Join(b.dir, BallastName)
	total, free, err := b.space()
	size := ballastSize(total)
	if info, statErr := os.Stat(path); err == nil && (free < 3*size || statErr == nil && info.Size() >= size) {
		return
	}
	if err == nil {
		err = durable.AllocateFile(path, size)
	}
	if err != nil {
		b.log.Warn("cannot create the ballast file, so the node may be unable to start on a full disk", "err", err)
	}
}
