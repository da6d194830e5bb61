package datadir

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/stall"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/warmup"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/failpoint"
)

var snapshotSpec = job.Declare(job.Spec{Name: "metadata-snapshot", Unit: "bytes"})

// MetadataSnapshot describes a consistent copy of the metadata store.
type MetadataSnapshot struct {
	Name string
	Time time.Time // according to the node's clock, which may have been wrong
	// Bytes is the size of the snapshot, without the value files that it shares with the store or a later snapshot.
	Bytes int64

	prefix string // empty for a periodic snapshot
	// epoch counts how often the clock was found behind the newest snapshot. Snapshots are ordered by epoch and
	// then by time, so that a wrong date cannot make a new snapshot look like the oldest.
	epoch int
	disk  diskSnapshot // empty for a snapshot in the data directory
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

// formatName returns the name of a snapshot: its prefix, its time, and its epoch unless that is zero.
func (s MetadataSnapshot) formatName() string {
	name := s.prefix + s.Time.Format(snapshotTimeFormat)
	if s.epoch > 0 {
		name += "_" + strconv.Itoa(s.epoch)
	}
	return name
}

// parseSnapshotName is the inverse of formatName. ok is false if name is not that of a snapshot.
func parseSnapshotName(name string) (s MetadataSnapshot, ok bool) {
	s.Name = name
	for _, prefix := range []string{replacedPrefix, upgradePrefix} {
		if strings.HasPrefix(name, prefix) {
			s.prefix = prefix
		}
	}
	date, epoch, _ := strings.Cut(name[len(s.prefix):], "_")
	s.Time, _ = time.Parse(snapshotTimeFormat, date) // a malformed part fails the comparison below
	s.epoch, _ = strconv.Atoi(epoch)
	return s, s.formatName() == name
}

// ListSnapshots lists the snapshots in a data directory: periodic snapshots, oldest first, then stores replaced
// by a restore, then pre-upgrade snapshots.
func ListSnapshots(data string) ([]MetadataSnapshot, error) {
	list, err := listSnapshotFiles(data)
	addValueBytes(data, list)
	return list, err
}

// listSnapshotFiles is like ListSnapshots, but is cheap because its sizes exclude all value files.
func listSnapshotFiles(data string) ([]MetadataSnapshot, error) {
	entries, err := os.ReadDir(filepath.Join(data, snapshotsName))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	var list []MetadataSnapshot
	for _, e := range entries {
		base, ok := strings.CutSuffix(e.Name(), snapshotSuffix)
		snap, valid := parseSnapshotName(base)
		if !ok || !valid {
			continue
		}
		info, err := e.Info()
		if errors.Is(err, os.ErrNotExist) { // deleted meanwhile
			continue
		}
		if err != nil {
			return nil, err
		}
		snap.Bytes = info.Size()
		list = append(list, snap)
	}

	slices.SortFunc(list, func(a, b MetadataSnapshot) int {
		return cmp.Or(cmp.Compare(a.prefix, b.prefix), cmp.Compare(a.epoch, b.epoch), a.Time.Compare(b.Time))
	})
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
	tuning   Tuning
	prefix   string        // file name prefix
	pause    time.Duration // sleep after every snapshotStep bytes written
	space    *snapshotSpace
	noSync   bool
	failure  *durable.AtomicError
	// verify checks a new snapshot; see checkSnapshotQuickly.
	verify        func(ctx context.Context, path, valueDir string) error
	checkPresence func() error // see dataDir.checkPresence
	// isInCluster prevents snapshots of an empty store, which would displace those with data.
	isInCluster func() bool
	onDamage    func(context.Context) // called after a new snapshot was found damaged; may be nil

	requested atomic.Bool // a snapshot on request is waiting or in progress

	mu           sync.Mutex // held while a snapshot is taken; guards the fields below
	canLink      bool       // value files are hard-linked rather than copied
	lastName     string     // the last snapshot that this process took
	lastRevision uint64     // a revision of the store that it includes
	skips        int        // periodic snapshots skipped since then
	lastSkip     time.Time  // when a snapshot was last skipped or discarded
}

const (
	// A snapshot is synced after every snapshotStep bytes, and pauses for snapshotPause, so that it does not
	// delay commits.
	snapshotStep  = 8 << 20
	snapshotPause = 50 * time.Millisecond
)

// newSnapshotter returns a snapshotter with the configured interval and retention.
func (st *Storage) newSnapshotter(jobs *job.Registry) *snapshotter {
	c := st.opts.Config
	return &snapshotter{
		env:           st.env,
		job:           jobs.NewJob(snapshotSpec),
		kv:            st.kv,
		dataDir:       st.dir.path,
		interval:      c.Metadata.SnapshotEvery,
		keep:          c.Metadata.Snapshots,
		pause:         snapshotPause,
		space:         st.snapshots,
		noSync:        !c.Metadata.Fsync,
		tuning:        st.dir.tuning,
		canLink:       canLinkSnapshots(st.dir.path),
		failure:       &st.snapshotFailure,
		verify:        st.checkSnapshotQuickly,
		checkPresence: st.dir.checkPresence,
		isInCluster:   func() bool { return st.node.Cluster().IsInCluster() },
	}
}

// copiedValueBytes returns the size of the value files that a snapshot would have to copy.
func (s *snapshotter) copiedValueBytes() int64 {
	if s.canLink {
		return 0
	}
	_, values := s.kv.FileBytes()
	return values
}

// nextName returns the name for a new snapshot, which is ordered after all existing ones.
func (s *snapshotter) nextName() (string, error) {
	next := MetadataSnapshot{prefix: s.prefix, Time: time.Now().UTC().Truncate(time.Millisecond)}
	list, err := s.listSnapshots()
	if len(list) > 0 {
		newest := list[len(list)-1]
		next.epoch = newest.epoch
		if !next.Time.After(newest.Time) {
			next.epoch++
		}
	}
	return next.formatName(), err
}

// listSnapshots returns the snapshots whose names have this snapshotter's prefix.
func (s *snapshotter) listSnapshots() ([]MetadataSnapshot, error) {
	list, err := listSnapshotFiles(s.dataDir)
	return slices.DeleteFunc(list, func(snap MetadataSnapshot) bool { return snap.prefix != s.prefix }), err
}

// takeSnapshot writes a new snapshot and deletes the oldest ones in excess of keep. A damaged snapshot is
// discarded, and displaces none. If the snapshotter is shared, the caller holds s.mu.
func (s *snapshotter) takeSnapshot(ctx context.Context) (err error) {
	// The result is recorded for the status. A new snapshot that is damaged suggests that the store itself is.
	defer func() {
		s.failure.Set(err)
		if err != nil && ctx.Err() == nil {
			s.env.Warn("metadata snapshot failed", "err", err)
		}
		if errors.Is(err, ErrSnapshotDamaged) && s.onDamage != nil {
			s.lastSkip = time.Now() // an immediate retry would only copy the damage again
			s.onDamage(ctx)
		}
	}()

	// If the data directory has been unmounted, nothing may be created in its bare mount point. One check
	// suffices: all later writes are below the directory of the snapshots, which a bare mount point lacks.
	if err := s.checkPresence(); err != nil {
		return err
	}
	dir := filepath.Join(s.dataDir, snapshotsName)
	if err := createPrivateDir(dir); err != nil {
		return err
	}

	// The store's large values are in immutable value files, which a snapshot shares through hard links if it
	// can.
	s.canLink = canLinkSnapshots(s.dataDir)
	name, err := s.nextName()
	if err != nil {
		return err
	}

	// On a nearly full disk, even the newest snapshot is deleted to make room. Its successor can be verified
	// only once it is written, so a damaged store would cost the last good snapshot. In that case the store is
	// verified first.
	if tree, _ := s.kv.FileBytes(); s.space.wouldDisplaceNewest(tree+s.copiedValueBytes(), s.prefix == upgradePrefix) {
		err := s.kv.Verify(ctx, bolt.VerifyOptions{
			CheckRecords:     func(r kv.Reader) error { return checkRecordsQuickly(ctx, r) },
			FollowReferences: true,
		})
		if errors.Is(err, bolt.ErrRecordsLost) {
			err = fmt.Errorf("%w: %w", ErrSnapshotDamaged, err)
		}
		if err != nil {
			return err
		}
	}

	// The schedule skips a snapshot while the revision is unchanged. It is read first, so that a concurrent
	// commit, which this snapshot may lack, causes another one.
	revision := s.kv.Revision()
	if err := s.writeSnapshot(ctx, snapshotPath(s.dataDir, name)); err != nil {
		return err
	}
	s.lastName = name
	s.lastRevision = revision
	s.skips = 0

	// The old snapshots expire only now that the new one is verified and durable.
	return s.removeOldSnapshots(s.keep)
}

// removeOldSnapshots keeps the given number of snapshots, in addition to those that are held.
func (s *snapshotter) removeOldSnapshots(keep int) error {
	list, err := s.listSnapshots()
	list = slices.DeleteFunc(list, func(snap MetadataSnapshot) bool { return s.space.hold.protects(snap.Name) })
	for ; err == nil && len(list) > keep; list = list[1:] {
		err = removeSnapshot(s.dataDir, list[0].Name)
	}
	return err
}

// addValueFile links or copies one of the store's value files into a snapshot.
func (s *snapshotter) addValueFile(ctx context.Context, to, from string) error {
	info, err := os.Stat(from)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		return err
	case s.canLink:
		return os.Link(from, to)
	case s.space.lacks(info.Size()):
		return fmt.Errorf("%w: the snapshot was abandoned to leave room for data", block.ErrDiskFull)
	}
	if err := copyAndSyncFile(to, from); err != nil {
		return err
	}
	s.job.AddDone(info.Size())
	return s.env.Sleep(ctx, s.pause)
}

// writeSnapshot atomically and durably writes the current state of the store to a path.
func (s *snapshotter) writeSnapshot(ctx context.Context, path string) error {
	temp := path + ".tmp"
	f, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}

	w := &pacedSnapshotWriter{
		env:    s.env,
		job:    s.job,
		pause:  s.pause,
		noSync: s.noSync,
		ctx:    ctx,
		file:   f,
		evicts: s.kv.ExceedsMemory(),
	}
	defer s.job.EndPass()
	err = s.kv.WriteSnapshot(w, func(treeBytes int64, valueFiles []string) error {
		bytes := treeBytes + s.copiedValueBytes()
		if err := s.space.admitSnapshot(f, bytes, s.prefix == upgradePrefix); err != nil {
			return err
		}
		s.job.BeginPass(bytes + treeBytes) // the check reads the tree again
		err := placeValueFiles(path, valueFiles, func(to, from string) error { return s.addValueFile(ctx, to, from) })
		return errors.Join(err, failpoint.Pass("datadir/snapshot-linked"))
	})

	// The snapshot gets its name only after it has been synced and verified, so every file with such a name
	// is complete.
	if err == nil {
		err = failpoint.Pass("datadir/snapshot-written")
	}
	if err == nil && !s.noSync {
		err = durable.SyncFile(f)
	}
	if err == nil {
		copiedValues := ""
		if !s.canLink {
			copiedValues = path + bolt.ValueDirSuffix
		}
		err = s.space.checkPartial(ctx, func(ctx context.Context) error { return s.verify(ctx, temp, copiedValues) })
	}

	err = cmp.Or(s.space.closeSnapshot(f), err) // an abandoned snapshot is truncated, which is no sign of damage
	if err == nil {
		err = failpoint.Pass("datadir/snapshot-synced")
	}
	if err == nil {
		err = os.Rename(temp, path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(temp), bolt.RemoveFiles(path))
	}

	if err := failpoint.Pass("datadir/snapshot-renamed"); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(path))
}

// pacedSnapshotWriter writes a snapshot file with periodic syncs and pauses. It fails once ctx is done.
type pacedSnapshotWriter struct {
	env      rt.Env
	job      *job.Job
	pause    time.Duration
	noSync   bool
	evicts   bool // keeps the copy from displacing the store from the page cache
	ctx      context.Context
	file     *os.File
	watchdog *stall.Watchdog // of the file's disk, if that is a block disk
	unsynced int64           // bytes since the last pause
}

// runWatched runs f as an operation of w, or directly if w is nil.
func runWatched(w *stall.Watchdog, f func() error) error {
	if w == nil {
		return f()
	}
	return w.Run(f)
}

// Write appends b to the snapshot file and reports the progress to the job. After every snapshotStep bytes it
// syncs the file and sleeps, so that the snapshot does not delay commits.
func (p *pacedSnapshotWriter) Write(b []byte) (int, error) {
	if err := p.ctx.Err(); err != nil {
		return 0, err
	}
	if p.watchdog != nil {
		b = bytes.Clone(b) // the write may outlive this call
	}
	n, err := len(b), runWatched(p.watchdog, func() error { _, err := p.file.Write(b); return err })
	if err != nil {
		return 0, err
	}
	p.job.AddDone(int64(n))
	p.unsynced += int64(n)
	if p.unsynced < snapshotStep {
		return n, nil
	}
	p.unsynced = 0
	if !p.noSync {
		err = runWatched(p.watchdog, func() error {
			if p.evicts {
				defer warmup.Evict(p.file, 0, 0)
			}
			return durable.SyncFile(p.file)
		})
	}
	if err == nil {
		err = p.env.Sleep(p.ctx, p.pause)
	}
	return n, err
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
