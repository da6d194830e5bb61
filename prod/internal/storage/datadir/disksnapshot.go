package datadir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"granary/core/lib/job"
	"granary/core/lib/stall"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/durable"
)

var diskSnapshotSpec = job.Declare(job.Spec{Name: "disk-snapshot", Unit: "bytes"})

// A place is the location for a snapshot on one block disk. A snapshot is foreign if another node or cluster
// has written it. The node's files are the small files of the data directory, such as its key, without which a
// snapshot could not be restored into an empty directory. A recovery hold follows damage, a restore or a reset,
// and keeps everything from which data might still be recovered.

var errSnapshotEvicted = fmt.Errorf("%w: it was deleted to make room for blocks", block.ErrDiskFull)

// diskSnapshotter maintains the disk snapshot: a copy of the metadata on one of the block disks, which survives the
// loss of the data directory's device. It is safe for concurrent use.
type diskSnapshotter struct {
	*Storage
	job     *job.Job
	failure durable.AtomicError
	bytes   atomic.Int64                            // the space that evict would free
	place   atomic.Pointer[diskSnapshot]            // where that space is; nil if there was never any
	abort   atomic.Pointer[context.CancelCauseFunc] // ends the latest update

	mu    sync.Mutex                     // held during an update or an eviction; guards the fields below
	owner string                         // see diskSnapshot.isForeign
	due   map[diskSnapshot]time.Duration // on the monotonic clock
	// retired lists the places that get no new snapshot: drained disks, and those on the device of the data directory.
	retired []diskSnapshot
	// watchdogs keep a disk that hangs from holding mu, which would prevent snapshots on the other disks.
	watchdogs map[diskSnapshot]*stall.Watchdog

	attemptErr  error // why the snapshot is missing or outdated
	isSizeStale bool  // bytes must be measured again, for example because a disk did not respond
}

// startDiskSnapshots starts to maintain the disk snapshot, and deletes it from disks that should not have it.
func (st *Storage) startDiskSnapshots() {
	s := &diskSnapshotter{
		Storage:   st,
		job:       st.node.Jobs().NewJob(diskSnapshotSpec),
		due:       map[diskSnapshot]time.Duration{},
		watchdogs: map[diskSnapshot]*stall.Watchdog{},
	}
	for _, slot := range st.disk.slots {
		s.watchdogs[diskSnapshot(slot.opts.Root)] = slot.watchdog
	}

	_, err := s.reconcileDisks()
	s.failure.Set(err)
	st.disk.snapshotter.Store(s)
	retry := func() time.Duration { return st.dir.tuning.SnapshotRetry }
	s.job.StartEvery(rt.NewGroup(st.env, st.env.Background()), retry,
		func(ctx context.Context) error { return s.update(ctx, false) })
}

// isOnSameDevice reports whether two paths are on one file system. w is the watchdog of a, or nil.
func isOnSameDevice(w *stall.Watchdog, a, b string) (bool, error) {
	x, errA := callWatched(w, func() (os.FileInfo, error) { return os.Stat(a) })
	y, errB := os.Stat(b)
	if err := errors.Join(errA, errB); err != nil {
		return false, err
	}
	return x.Sys().(*syscall.Stat_t).Dev == y.Sys().(*syscall.Stat_t).Dev, nil
}

// askDisk evaluates a predicate under the watchdog of a place. It returns true if the disk does not respond.
func (s *diskSnapshotter) askDisk(place diskSnapshot, predicate func() bool) bool {
	result, err := callWatched(s.watchdogs[place], func() (bool, error) { return predicate(), nil })
	return result || err != nil
}

// mayExist reports whether a place has a snapshot, or does not respond.
func (s *diskSnapshotter) mayExist(place diskSnapshot) bool {
	return s.askDisk(place, place.exists)
}

// mayBeForeign reports whether a place has a foreign snapshot, or does not respond.
func (s *diskSnapshotter) mayBeForeign(place diskSnapshot) bool {
	owner := s.owner
	return s.askDisk(place, func() bool { return place.isForeign(owner) })
}

// reconcileDisks returns the places that may hold the snapshot, even if it also returns an error. It refreshes the
// node's files in every snapshot, and deletes those that are neither wanted nor waiting for a successor.
func (s *diskSnapshotter) reconcileDisks() (places []diskSnapshot, err error) {
	// If the data directory has vanished, the snapshot may be all that is left of it, so nothing is changed.
	if err := s.dir.checkPresence(); err != nil {
		return nil, err
	}
	cluster := s.node.Cluster().Status().ID
	s.owner = fmt.Sprintf("cluster %x\nnode %s\n", cluster, s.env.Self())
	s.refreshNodeFiles()

	// A disk that is away (failed, read-only, absent or hung) is neither a place nor retired, so it is left
	// alone.
	s.retired = nil
	isEnabled := s.opts.Config.Metadata.DiskSnapshot
	isDiskAway := false
	for i, disk := range s.disk.MemberDisks() {
		place := diskSnapshot(disk.Name)
		watchdog := s.watchdogs[place]
		if !disk.IsWritable() || watchdog.Run(s.disk.slots[i].probePresence) != nil {
			isDiskAway = true
			continue
		}

		// Ask about a file in the data directory, because an empty mount point is on another file system.
		sameDevice, statErr := isOnSameDevice(watchdog, disk.Name, s.dir.filePath(formatName))
		switch isForeign := s.mayBeForeign(place); {
		case watchdog.Err() != nil: // the disk has just hung, so its answers mean nothing
			isDiskAway = true
		case !isEnabled && !isForeign:
			s.retired = append(s.retired, place)
		case isForeign && len(cluster) == 0:
			err = errors.Join(err, fmt.Errorf("this node belongs to no cluster: if it was reset, join its cluster "+
				"again first; otherwise: %w", place.foreignError()))
		case isForeign: // it may be the last copy of its owner's metadata, and must not be overwritten
			err = errors.Join(err, place.foreignError())
		case statErr != nil: // the metadata's device may have failed, which is when the snapshot is needed
			err = errors.Join(err, statErr)
		case disk.Weight == 0 || sameDevice: // the disk is being drained, or would fail together with the metadata
			s.retired = append(s.retired, place)
		case len(cluster) > 0: // a node without a cluster has nothing to save
			places = append(places, place)
		}
	}

	// A retired snapshot may be the only one, so it is left to replaceSnapshot if a successor can be expected.
	expectsSuccessor := isEnabled && (len(places) > 0 || isDiskAway)
	keepRetired := s.hold.isActive() || expectsSuccessor
	if !keepRetired {
		for _, place := range s.retired {
			err = errors.Join(err, place.remove(s.watchdogs[place]))
		}
	}

	// The node's files can change between two snapshots, and a restore needs the current ones.
	for _, place := range slices.Concat(places, s.retired) {
		if s.mayExist(place) && !s.mayBeForeign(place) {
			err = errors.Join(err, place.saveNodeFiles(s.watchdogs[place], s.nodeFiles))
		}
	}

	// The places change when the node starts or joins, or a disk fails. A new place takes its schedule from the
	// date of the last attempt on its disk, so that restarts neither cause nor postpone snapshots.
	if len(places) != len(s.due) {
		known := s.due
		s.due = map[diskSnapshot]time.Duration{}
		for _, place := range places {
			s.due[place] = known[place]
			if known[place] == 0 {
				delay, _ := callWatched(s.watchdogs[place], func() (time.Duration, error) { // 0 if the disk hangs
					return place.untilDue(s.dir.tuning.DiskSnapshotInterval), nil
				})
				s.due[place] = s.env.Now() + delay
			}
		}
		s.isSizeStale = true
	}
	if s.isSizeStale {
		s.measure()
	}
	return places, err
}

// measure updates s.bytes.
func (s *diskSnapshotter) measure() {
	var bytes int64
	s.isSizeStale = false
	for place := range s.due {
		wasHung := s.watchdogs[place].Err() != nil
		if size := place.size(s.watchdogs[place]); size > 0 {
			bytes += size
			s.place.Store(&place)
		}
		s.isSizeStale = s.isSizeStale || wasHung || s.watchdogs[place].Err() != nil
	}
	s.bytes.Store(bytes)
}

// evictableBytes returns the space that evict would add to that outside the reserve.
func (s *diskSnapshotter) evictableBytes() int64 {
	bytes, place := s.bytes.Load(), s.place.Load()
	if bytes == 0 || place == nil || s.hold.isActive() {
		return 0
	}
	free, _ := measureSpareSpace(nil, string(*place), int64(s.opts.Config.Data.Reserve)) // 0 if it is unknown
	return max(0, bytes+min(0, free))
}

// update replaces the snapshot if it is due or if the operator has requested it. Between attempts, it keeps returning
// the error of the last one.
func (s *diskSnapshotter) update(ctx context.Context, requested bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s.abort.Store(&cancel)

	places, err := s.reconcileDisks()
	early := slices.ContainsFunc(places, func(p diskSnapshot) bool { return s.env.Now() < s.due[p] })
	switch {
	case len(places) == 0:
		s.attemptErr = nil
	case s.hold.protects(diskSnapshotEntry) && slices.ContainsFunc(places, s.mayExist):
		s.attemptErr = nil // the hold has its own warning
	case requested || !early:
		s.attemptErr = s.replaceSnapshot(ctx, places)
		if s.attemptErr != nil {
			s.attemptErr = cmp.Or(context.Cause(ctx), s.attemptErr)
		}
	case s.attemptErr == nil && !slices.ContainsFunc(places, s.mayExist):
		s.attemptErr = errors.New("it was deleted or interrupted, and the next attempt is within a day")
	}
	err = errors.Join(err, s.attemptErr)
	s.failure.Set(err)
	return err
}

// replaceSnapshot writes a snapshot to one of the places, and then deletes all others unless they are held.
func (s *diskSnapshotter) replaceSnapshot(ctx context.Context, places []diskSnapshot) error {
	defer s.measure()
	for _, place := range places {
		// The remains of a crash may occupy the space for this attempt. An error must not rule out the other places.
		_ = removeOwnEntries(s.watchdogs[place], place.tempPath())
	}
	target, err := s.choosePlace(places)
	if err != nil {
		return err
	}

	s.place.Store(&target)
	s.due[target] = s.env.Now() + s.dir.tuning.DiskSnapshotInterval
	w := diskSnapshotWriter{diskSnapshotter: s, ctx: ctx, target: target, sizes: map[string]int64{}}
	if err := w.writeSnapshot(); err != nil {
		return err
	}

	s.env.Info("wrote a metadata snapshot to a block disk", "directory", target.dir())
	if s.hold.protects(diskSnapshotEntry) {
		return nil
	}
	for _, place := range slices.Concat(places, s.retired) {
		if place != target && s.watchdogs[place].Err() == nil { // a hung disk has its own warning
			err = errors.Join(err, place.remove(s.watchdogs[place]))
		}
	}
	return err
}

// choosePlace returns a disk on which a new snapshot fits beside the old one and leaves 5 % free. It prefers the disk
// of the old snapshot, whose value files need no copying, and then the one with the most room.
//
// Errors: block.ErrDiskFull.
func (s *diskSnapshotter) choosePlace(places []diskSnapshot) (best diskSnapshot, err error) {
	files, err := bolt.ValueFilePaths(s.dir.filePath(metadataName))
	if err != nil {
		return "", err
	}

	var most int64
	for _, place := range places {
		spare, err := callWatched(s.watchdogs[place], func() (int64, error) {
			total, free, err := diskfs.UsableSpace(string(place), int64(s.opts.Config.Data.Reserve))
			return free - max(total/20, snapshotHeadroom), err
		})
		spare -= s.kv.Stats().SizeBytes
		for _, file := range files {
			spare += measureFile(s.watchdogs[place], place.valuePath(file))
		}
		switch {
		case err != nil || spare <= 0:
		case s.mayExist(place):
			return place, nil
		case spare > most:
			best, most = place, spare
		}
	}

	if best == "" {
		return "", fmt.Errorf("%w: no block disk has room to spare", block.ErrDiskFull)
	}
	return best, nil
}

// evict deletes the snapshot, and any that is being written, because blocks need the space. It returns false if it
// has given up waiting for an update, whose disk may hang.
func (s *diskSnapshotter) evict() bool {
	deadline := s.env.Now() + stall.Timeout
	for !s.mu.TryLock() { // Lock could wait for a whole update that has not yet published its abort function
		if s.env.Now() > deadline || slices.ContainsFunc(s.disk.MemberDisks(), local.MemberDisk.IsHung) {
			return false
		}
		if abort := s.abort.Load(); abort != nil {
			(*abort)(errSnapshotEvicted)
		}
		time.Sleep(10 * time.Millisecond)
	}
	defer s.mu.Unlock()

	if s.bytes.Load() == 0 {
		return true
	}
	s.attemptErr = errSnapshotEvicted
	for _, disk := range s.disk.MemberDisks() {
		if _, ours := s.due[diskSnapshot(disk.Name)]; ours && disk.IsOnline() {
			err := diskSnapshot(disk.Name).removeContent(s.disk.Watchdog(disk.ID))
			s.attemptErr = errors.Join(s.attemptErr, err)
		}
	}

	s.env.Warn("the block disks have no metadata snapshot any more: free up space", "cause", s.attemptErr)
	s.failure.Set(s.attemptErr)
	s.bytes.Store(0)
	return true
}
