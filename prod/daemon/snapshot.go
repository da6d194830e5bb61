package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"granary/core/lib/job"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/prod/bolt"
	"granary/prod/diskfs"
	"granary/prod/internal/durable"
	"granary/prod/point"
)

// MetadataSnapshot describes a consistent copy of the metadata store in the data directory.
type MetadataSnapshot struct {
	Name  string
	Time  time.Time
	Bytes int64
}

const (
	snapshotSuffix     = ".db"
	snapshotTimeFormat = "2006-01-02T15-04-05.000Z"
	// replacedPrefix is the name prefix of a store that was replaced by a restore. Only the operator deletes
	// such files.
	replacedPrefix = "replaced-"
	// upgradePrefix is the name prefix of a snapshot taken at the first start of a different version.
	upgradePrefix = "upgrade-"
)

// ListSnapshots lists the snapshots in a data directory: periodic snapshots, oldest first, then stores replaced
// by a restore, then pre-upgrade snapshots.
func ListSnapshots(data string) ([]MetadataSnapshot, error) {
	entries, err := os.ReadDir(filepath.Join(data, snapshotsName))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var list []MetadataSnapshot
	for _, e := range entries { // ReadDir sorts by name, which gives the documented order
		base, ok := strings.CutSuffix(e.Name(), snapshotSuffix)
		at, err := time.Parse(snapshotTimeFormat,
			strings.TrimPrefix(strings.TrimPrefix(base, replacedPrefix), upgradePrefix))
		if !ok || err != nil {
			continue
		}
		info, err := e.Info()
		if err != nil {
			return nil, err
		}
		list = append(list, MetadataSnapshot{Name: base, Time: at, Bytes: info.Size()})
	}
	return list, nil
}

// snapshotter takes snapshots of the metadata store in the background.
type snapshotter struct {
	env      rt.Env
	job      *job.Job
	kv       *bolt.Store
	dataDir  string
	interval time.Duration
	keep     int
	prefix   string        // file name prefix
	pause    time.Duration // sleep after every snapshotStep bytes written
	reserve  int64
	noSync   bool
}

const (
	// snapshotRetry is the minimum delay before a snapshot, after startup or a failed attempt.
	snapshotRetry = time.Minute
	// A snapshot is synced after every snapshotStep bytes, and pauses for snapshotPause, so that it does not
	// delay commits.
	snapshotStep  = 8 << 20
	snapshotPause = 50 * time.Millisecond
)

// newSnapshotter returns a snapshotter with the configured interval and retention.
func (d *Daemon) newSnapshotter(jobs *job.Registry) *snapshotter {
	c := d.opts.Config
	return &snapshotter{env: d.env, job: jobs.NewJob("metadata snapshot", "bytes"), kv: d.kv,
		dataDir: d.dir.path, interval: c.Metadata.SnapshotEvery, keep: c.Metadata.Snapshots,
		pause: snapshotPause, reserve: int64(c.Data.Reserve), noSync: !c.Metadata.Fsync}
}

// nextDelay returns the time until the next snapshot is due.
func (s *snapshotter) nextDelay() time.Duration {
	soon := min(snapshotRetry, s.interval)
	list, err := s.listSnapshots()
	if err != nil || len(list) == 0 {
		return soon
	}
	return max(soon, s.interval-time.Since(list[len(list)-1].Time))
}

// listSnapshots returns the snapshots whose names have this snapshotter's prefix.
func (s *snapshotter) listSnapshots() ([]MetadataSnapshot, error) {
	list, err := ListSnapshots(s.dataDir)
	return slices.DeleteFunc(list, func(snap MetadataSnapshot) bool {
		return snap.Name != s.prefix+snap.Time.Format(snapshotTimeFormat)
	}), err
}

// takeSnapshot writes a new snapshot and deletes the oldest ones in excess of keep.
func (s *snapshotter) takeSnapshot(ctx context.Context) (err error) {
	defer func() {
		if err != nil && ctx.Err() == nil {
			s.env.Warn("metadata snapshot failed", "err", err)
		}
	}()
	dir := filepath.Join(s.dataDir, snapshotsName)
	if err := createPrivateDir(dir); err != nil {
		return err
	}
	leftovers, err := filepath.Glob(filepath.Join(dir, "*.tmp"))
	for _, path := range leftovers { // temporary files left by a crash
		err = errors.Join(err, os.Remove(path))
	}
	if err != nil {
		return err
	}
	name := s.prefix + time.Now().UTC().Format(snapshotTimeFormat) + snapshotSuffix
	if err := s.writeSnapshot(ctx, filepath.Join(dir, name)); err != nil {
		return err
	}
	list, err := s.listSnapshots()
	for ; err == nil && len(list) > s.keep; list = list[1:] {
		err = os.Remove(filepath.Join(dir, list[0].Name+snapshotSuffix))
	}
	return err
}

// writeSnapshot atomically and durably writes the current state of the store to a file.
func (s *snapshotter) writeSnapshot(ctx context.Context, path string) error {
	temp := path + ".tmp"
	f, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	err = s.kv.WriteSnapshot(&pacedSnapshotWriter{snapshotter: s, ctx: ctx, file: f}, s.checkSpaceAndBeginPass)
	if err == nil {
		err = point.Pass("daemon/snapshot-written")
	}
	if err == nil && !s.noSync {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())
	if err == nil {
		err = point.Pass("daemon/snapshot-synced")
	}
	if err == nil {
		err = os.Rename(temp, path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(temp))
	}
	if err := point.Pass("daemon/snapshot-renamed"); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(path))
}

// checkSpaceAndBeginPass fails if a snapshot of the given size does not fit on the disk. Otherwise it starts
// tracking the snapshot's progress as a pass of the background job.
func (s *snapshotter) checkSpaceAndBeginPass(bytes int64) error {
	_, free, err := diskfs.UsableSpace(s.dataDir, s.reserve)
	if err == nil && free < bytes {
		err = fmt.Errorf("%w: a snapshot needs %d bytes, but only %d are free outside the reserve", block.ErrDiskFull,
			bytes, free)
	}
	if err == nil {
		s.job.BeginPass(bytes)
	}
	return err
}

// pacedSnapshotWriter writes a snapshot file with periodic syncs and pauses. It fails once ctx is done.
type pacedSnapshotWriter struct {
	*snapshotter
	ctx      context.Context
	file     *os.File
	unsynced int64 // bytes since the last pause
}

// Write appends b to the snapshot file and reports the progress to the job. After every snapshotStep bytes it
// syncs the file and sleeps, so that the snapshot does not delay commits.
func (p *pacedSnapshotWriter) Write(b []byte) (int, error) {
	if err := p.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := p.file.Write(b)
	p.job.AddDone(int64(n))
	if p.unsynced += int64(n); err != nil || p.unsynced < snapshotStep {
		return n, err
	}
	p.unsynced = 0
	if !p.noSync {
		err = p.file.Sync()
	}
	if err == nil {
		err = p.env.Sleep(p.ctx, p.pause)
	}
	return n, err
}

var _ io.Writer = (*pacedSnapshotWriter)(nil)

// snapshotBytes returns the total size of the snapshots in a data directory.
func snapshotBytes(data string) (sum int64) {
	list, err := ListSnapshots(data)
	if err != nil {
		return 0
	}
	for _, s := range list {
		sum += s.Bytes
	}
	return sum
}

// createPrivateDir durably creates a directory with mode 0700, unless it exists.
func createPrivateDir(path string) error {
	err := os.Mkdir(path, 0o700)
	if errors.Is(err, os.ErrExist) {
		return nil
	}
	if err == nil {
		err = durable.SyncDir(filepath.Dir(path))
	}
	return err
}
