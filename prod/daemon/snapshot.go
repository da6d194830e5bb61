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
	"granary/prod/durable"
	"granary/prod/point"
)

// Snapshot is a consistent copy of the metadata store, in the data folder.
type Snapshot struct {
	Name  string
	Time  time.Time
	Bytes int64
}

const (
	snapshotSuffix = ".db"
	snapshotTime   = "2006-01-02T15-04-05.000Z"
	// replacedPrefix begins the name of a store that a restore replaced. The operator removes it.
	replacedPrefix = "replaced-"
	// upgradePrefix begins the name of a snapshot from before the first start of another version.
	upgradePrefix = "upgrade-"
)

// Snapshots lists the copies in a data folder, oldest first, then the stores that restores replaced, then
// the copies from before upgrades.
func Snapshots(data string) ([]Snapshot, error) {
	entries, err := os.ReadDir(filepath.Join(data, snapshotsName))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var list []Snapshot
	for _, e := range entries { // in the order of names
		base, ok := strings.CutSuffix(e.Name(), snapshotSuffix)
		at, err := time.Parse(snapshotTime,
			strings.TrimPrefix(strings.TrimPrefix(base, replacedPrefix), upgradePrefix))
		if !ok || err != nil {
			continue
		}
		info, err := e.Info()
		if err != nil {
			return nil, err
		}
		list = append(list, Snapshot{Name: base, Time: at, Bytes: info.Size()})
	}
	return list, nil
}

// snapshots takes copies of the metadata store in the background.
type snapshots struct {
	env     rt.Env
	job     *job.Job
	kv      *bolt.Store
	data    string // the data folder
	every   time.Duration
	keep    int
	prefix  string        // of their names
	pause   time.Duration // after each step
	reserve int64
	noSync  bool
}

const (
	// snapshotRetry is the shortest time from a failure, or the start, to the next snapshot.
	snapshotRetry = time.Minute
	// A snapshot is synced after every snapshotStep bytes, and pauses for snapshotPause, so that it does not
	// delay commits.
	snapshotStep  = 8 << 20
	snapshotPause = 50 * time.Millisecond
)

// snapshots returns the snapshots as they are configured.
func (d *Daemon) snapshots(jobs *job.Registry) *snapshots {
	c := d.opts.Config
	return &snapshots{env: d.env, job: jobs.New("metadata snapshot", "bytes"), kv: d.kv,
		data: d.folder.path, every: c.Metadata.SnapshotEvery, keep: c.Metadata.Snapshots,
		pause: snapshotPause, reserve: int64(c.Data.Reserve), noSync: !c.Metadata.Fsync}
}

// due returns the time until the next snapshot.
func (s *snapshots) due() time.Duration {
	soon := min(snapshotRetry, s.every)
	list, err := s.list()
	if err != nil || len(list) == 0 {
		return soon
	}
	return max(soon, s.every-time.Since(list[len(list)-1].Time))
}

// list returns the snapshots that have the prefix.
func (s *snapshots) list() ([]Snapshot, error) {
	list, err := Snapshots(s.data)
	return slices.DeleteFunc(list, func(one Snapshot) bool {
		return one.Name != s.prefix+one.Time.Format(snapshotTime)
	}), err
}

// take makes a snapshot, and removes the oldest ones beyond keep.
func (s *snapshots) take(ctx context.Context) (err error) {
	defer func() {
		if err != nil && ctx.Err() == nil {
			s.env.Warn("no snapshot of the metadata was taken", "err", err)
		}
	}()
	folder := filepath.Join(s.data, snapshotsName)
	if err := makePrivate(folder); err != nil {
		return err
	}
	left, err := filepath.Glob(filepath.Join(folder, "*.tmp"))
	for _, path := range left { // of a crash
		err = errors.Join(err, os.Remove(path))
	}
	if err != nil {
		return err
	}
	name := s.prefix + time.Now().UTC().Format(snapshotTime) + snapshotSuffix
	if err := s.copy(ctx, filepath.Join(folder, name)); err != nil {
		return err
	}
	list, err := s.list()
	for ; err == nil && len(list) > s.keep; list = list[1:] {
		err = os.Remove(filepath.Join(folder, list[0].Name+snapshotSuffix))
	}
	return err
}

// copy writes the store as of now to a file, whole and durable, or not at all.
func (s *snapshots) copy(ctx context.Context, path string) error {
	temp := path + ".tmp"
	f, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	err = s.kv.Snapshot(&paced{snapshots: s, ctx: ctx, file: f}, s.begin)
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
	return durable.SyncFolder(filepath.Dir(path))
}

// begin starts a pass of the job if there is room for so many bytes.
func (s *snapshots) begin(bytes int64) error {
	_, free, err := diskfs.Usable(s.data, s.reserve)
	if err == nil && free < bytes {
		err = fmt.Errorf("%w: a snapshot takes %d bytes, %d are free beside the reserve", block.ErrDiskFull,
			bytes, free)
	}
	if err == nil {
		s.job.Begin(bytes)
	}
	return err
}

// paced writes a snapshot with pauses, until ctx ends.
type paced struct {
	*snapshots
	ctx  context.Context
	file *os.File
	run  int64 // bytes since the last pause
}

// Write implements io.Writer.
func (p *paced) Write(b []byte) (int, error) {
	if err := p.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := p.file.Write(b)
	p.job.Add(int64(n))
	if p.run += int64(n); err != nil || p.run < snapshotStep {
		return n, err
	}
	p.run = 0
	if !p.noSync {
		err = p.file.Sync()
	}
	if err == nil {
		err = p.env.Sleep(p.ctx, p.pause)
	}
	return n, err
}

var _ io.Writer = (*paced)(nil)

// snapshotBytes returns the size of all copies in a data folder.
func snapshotBytes(data string) (sum int64) {
	list, err := Snapshots(data)
	if err != nil {
		return 0
	}
	for _, s := range list {
		sum += s.Bytes
	}
	return sum
}

// makePrivate makes a folder for the owner only, durable in its parent, if it is not there.
func makePrivate(path string) error {
	err := os.Mkdir(path, 0o700)
	if errors.Is(err, os.ErrExist) {
		return nil
	}
	if err == nil {
		err = durable.SyncFolder(filepath.Dir(path))
	}
	return err
}
