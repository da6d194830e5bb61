package daemon

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"granary/prod/diskfs"
	"granary/prod/internal/durable"
	"granary/prod/internal/telemetry"
)

const (
	// ballastName is the ballast's file in the data directory.
	ballastName = "BALLAST"
	// ballastMax is the size of the ballast on all but tiny file systems, in bytes. It covers the replay of the
	// write-ahead log and a new log, which take up to 12 MiB each, and leaves the rest for deletions.
	ballastMax = 64 << 20
	// ballastInterval is how often a running node tries to restore a released ballast.
	ballastInterval = time.Minute
)

// ballast is a file without content that holds disk space for the next start. A node must write to its metadata
// store before it can serve, and data.reserve does not keep other programs from filling the disk. The file is
// released only at a start, because a program that is still filling the disk would take the space at once.
//
// Source: the emergency ballast of CockroachDB.
type ballast struct {
	dir string
	log *telemetry.Log
	// space returns the size and the free space of the file system, in bytes.
	space func() (total, free int64, err error)
}

func newBallast(dir string, log *telemetry.Log) *ballast {
	return &ballast{dir, log, func() (int64, int64, error) { return diskfs.UsableSpace(dir, -1) }}
}

func ballastSize(diskTotal int64) int64 { return min(ballastMax, diskTotal/8) }

// releaseIfDiskFull deletes the ballast if the disk has less free space than the ballast holds. A failure is only
// logged, since the start may succeed anyway.
func (b *ballast) releaseIfDiskFull() {
	total, free, err := b.space()
	if err == nil && free >= ballastSize(total) {
		return
	}
	if err == nil {
		err = os.Remove(filepath.Join(b.dir, ballastName))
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

// createIfRoom creates or completes the ballast, if that leaves twice its size free.
func (b *ballast) createIfRoom() {
	path := filepath.Join(b.dir, ballastName)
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

// restoreBallastLoop creates the ballast again once the disk has room for it.
func (d *Daemon) restoreBallastLoop(ctx context.Context) error {
	for d.env.Sleep(ctx, ballastInterval) == nil {
		d.ballast.createIfRoom()
	}
	return nil
}
