package datadir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/durable"
)

// snapshotHeadroom is the free space that a periodic snapshot must leave, in bytes. A checkpoint can write
// about this much, so a snapshot that left less would soon be deleted again.
const snapshotHeadroom = 16 << 20

// snapshotSpace decides which snapshots give up their disk space to clients' data, or to a newer snapshot. It is
// safe for concurrent use, and does not call the node, because it runs inside metadata transactions.
type snapshotSpace struct {
	env     rt.Env
	dataDir string
	hold    *recoveryHold
	quota   *diskfs.Quota // nil unless the node is running
	// free returns diskfs.Space.Spare for the file system of the snapshots.
	free func() (int64, error)
	// removedValueFiles counts the files that the store has removed, each of which may now belong to snapshots alone.
	removedValueFiles func() uint64

	// upgradeFinished makes the pre-upgrade snapshots expendable.
	upgradeFinished atomic.Bool
	// starved is set while the newest snapshot is missing or outdated for lack of space.
	starved atomic.Bool
	// compactableBytes is the garbage that compaction could free if the expendable snapshots did not link its files.
	compactableBytes atomic.Int64

	mu        sync.Mutex
	partial   *os.File // the snapshot that is being written, if any
	stopCheck func()   // if not nil, ends the check of partial and waits for that

	sizesMu sync.Mutex
	sizes   snapshotSizes
	listing snapshotListing
}

// newSnapshotSpace returns a snapshotSpace that can measure. To delete snapshots, it also needs an environment.
func (in *Inspection) newSnapshotSpace(hold *recoveryHold) *snapshotSpace {
	s := &snapshotSpace{dataDir: in.path, hold: hold, removedValueFiles: func() uint64 { return 0 }}
	s.free = func() (int64, error) {
		if err := in.checkPresence(); err != nil {
			return 0, err // so that no snapshot is deleted from another directory
		}
		return measureSpareSpace(s.quota, findSnapshotDevice(in.path), int64(in.opts.Config.Data.Reserve))
	}
	return s
}

// snapshotSizes caches the sizes of the snapshots, since measuring them takes a system call for every link.
type snapshotSizes struct {
	listed    []MetadataSnapshot // the input of addValueBytes
	measured  []MetadataSnapshot // its result
	removed   uint64             // removedValueFiles before the measurement
	notBefore time.Time          // limits the share of time spent on measuring while the store keeps removing files
}

// snapshotListing caches the list of snapshots for measurements, which even an idle node takes every few seconds.
type snapshotListing struct {
	dir   os.FileInfo // the directory before it was listed; nil if files must not be reused
	files []MetadataSnapshot
}

// listFiles is like listSnapshotFiles, but reads the directory only if it may have changed.
func (l *snapshotListing) listFiles(data string) []MetadataSnapshot {
	dir, statErr := os.Stat(filepath.Join(data, snapshotsName))
	if statErr == nil && os.SameFile(dir, l.dir) && dir.ModTime().Equal(l.dir.ModTime()) {
		return l.files
	}

	// Modification times are coarse, so a recent one may stay the same after another change.
	isSettled := statErr == nil && time.Since(dir.ModTime()) > 10*time.Second
	files, err := listSnapshotFiles(data)
	*l = snapshotListing{}
	if isSettled && err == nil {
		*l = snapshotListing{dir, files}
	}
	return files
}

// measureSnapshots returns the space that all snapshots take in addition to the store, and the parts of it that
// deleting the spare and then the newest snapshots would free (see listExpendable).
func (s *snapshotSpace) measureSnapshots() (total, spareBytes, newestBytes int64) {
	s.sizesMu.Lock()
	defer s.sizesMu.Unlock()
	spare, newest, protected := s.classifySnapshots(s.listing.listFiles(s.dataDir))
	list := slices.Concat(spare, newest, protected)
	removed := s.removedValueFiles()
	began := time.Now()
	if !slices.Equal(list, s.sizes.listed) || (removed != s.sizes.removed && began.After(s.sizes.notBefore)) {
		measured := slices.Clone(list)
		addValueBytes(s.dataDir, measured)
		s.sizes = snapshotSizes{list, measured, removed, began.Add(100 * time.Since(began))}
	}
	list = s.sizes.measured
	return totalSize(list), totalSize(list[:len(spare)]), totalSize(list[len(spare):][:len(newest)])
}

// totalBytes returns the space that the snapshots take in addition to the store.
func (s *snapshotSpace) totalBytes() int64 {
	total, _, _ := s.measureSnapshots()
	return total
}

// listExpendable returns the snapshots that may be deleted: spare ones in the order of their deletion, and the
// newest periodic snapshot, if there is one. The others are protected.
func (s *snapshotSpace) listExpendable() (spare, newest, protected []MetadataSnapshot) {
	all, _ := listSnapshotFiles(s.dataDir) // snapshots that cannot be listed cannot be deleted either
	return s.classifySnapshots(all)
}

func (s *snapshotSpace) classifySnapshots(all []MetadataSnapshot) (spare, newest, protected []MetadataSnapshot) {
	var upgrades []MetadataSnapshot
	for _, snap := range all {
		switch {
		case s.hold.protects(snap.Name):
			protected = append(protected, snap)
		case snap.prefix == "":
			spare, newest = append(spare, newest...), []MetadataSnapshot{snap}
		case snap.prefix == upgradePrefix && s.upgradeFinished.Load():
			upgrades = append(upgrades, snap)
		default:
			protected = append(protected, snap)
		}
	}
	return append(spare, upgrades...), newest, protected
}

// measureSpareSpace returns the free space outside the reserve, in bytes. It is negative if the reserve is partly used.
func measureSpareSpace(quota *diskfs.Quota, path string, reserve int64) (int64, error) {
	space, err := quota.MeasureSpace(path, reserve)
	return space.Spare(), err
}

// findSnapshotDevice returns a directory on the file system that holds the snapshots.
func findSnapshotDevice(data string) string {
	dir := filepath.Join(data, snapshotsName)
	if _, err := os.Stat(dir); err != nil {
		return data
	}
	return dir
}

// expendableBytes returns the space that makeRoom can add to that outside the reserve.
func (s *snapshotSpace) expendableBytes() int64 {
	if s.isAtQuota() {
		return 0
	}
	free, _ := s.free() // 0 if it is unknown
	return max(0, s.deletableBytes()+min(0, free))
}

// deletableBytes returns the space on the data directory's file system that is taken by expendable snapshots.
func (s *snapshotSpace) deletableBytes() int64 {
	if same, _ := isOnSameDevice(nil, s.dataDir, findSnapshotDevice(s.dataDir)); !same {
		return 0
	}
	_, spare, newest := s.measureSnapshots()
	bytes := spare + newest
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.partial != nil {
		if info, err := s.partial.Stat(); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}

func totalSize(list []MetadataSnapshot) (bytes int64) {
	for _, snap := range list {
		bytes += snap.Bytes
	}
	return bytes
}

// lacks reports whether less than the given space is known to be free.
func (s *snapshotSpace) lacks(bytes int64) bool {
	free, err := s.free()
	return err == nil && free < bytes
}

// isAtQuota reports whether the snapshots are subject to a quota that is reached. Deletions then do not show in s.free.
func (s *snapshotSpace) isAtQuota() bool {
	return s.quota.IsReached() && s.quota.Covers(findSnapshotDevice(s.dataDir))
}

// yieldToQuota deletes the next expendable snapshot, if all of them together hold the bytes that a probe of the quota
// has just found missing. The next probe shows whether that was enough.
func (s *snapshotSpace) yieldToQuota(missing int64) {
	if missing <= 0 || s.deletableBytes()+s.compactableBytes.Load() < missing {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch spare, newest, _ := s.listExpendable(); {
	case len(spare) > 0:
		s.deleteSnapshot(spare[0])
	case len(newest) > 0 && s.partial == nil:
		s.deleteLastSnapshot(newest[0])
	}
}

// yieldToCompaction takes the result of bolt.Store.LinkedGarbage, and deletes snapshots if the disk is full and the
// next compaction can then change that. It returns the garbage that remains linked on a full disk, in bytes.
func (s *snapshotSpace) yieldToCompaction(garbage map[string]int64) int64 {
	_, compactable := s.measureLinkedGarbage(garbage)
	s.compactableBytes.Store(compactable)
	if len(garbage) == 0 || !s.lacks(1) || s.makeRoom(1) {
		return 0
	}
	linked, _ := s.measureLinkedGarbage(garbage)
	return linked
}

// measureLinkedGarbage returns the garbage in those value files that have other links, and the part of it that only
// expendable snapshots link.
func (s *snapshotSpace) measureLinkedGarbage(garbage map[string]int64) (linked, compactable int64) {
	spare, newest, _ := s.listExpendable()
	for path, bytes := range garbage {
		file, err := os.Stat(path)
		if err != nil {
			continue
		}
		links := file.Sys().(*syscall.Stat_t).Nlink
		if links <= 1 {
			continue
		}

		linked += bytes
		for _, snap := range slices.Concat(spare, newest) {
			dir := snapshotPath(s.dataDir, snap.Name) + bolt.ValueDirSuffix
			if link, err := os.Stat(filepath.Join(dir, file.Name())); err == nil && os.SameFile(file, link) {
				links--
			}
		}
		if links == 1 {
			compactable += bytes
		}
	}
	return linked, compactable
}

// makeRoom deletes snapshots until the given number of bytes is free, and reports whether it succeeded. It deletes
// none if that cannot succeed even after the next compaction. At a quota it only abandons a partial snapshot; see
// yieldToQuota.
func (s *snapshotSpace) makeRoom(bytes int64) bool {
	if deletable := s.deletableBytes(); deletable == 0 || s.lacks(bytes-deletable-s.compactableBytes.Load()) {
		same, _ := isOnSameDevice(nil, s.dataDir, findSnapshotDevice(s.dataDir))
		return same && !s.lacks(bytes) // a concurrent call may have made room
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	spare, newest, _ := s.listExpendable()

	// Concurrent writes take space at any moment, so each step and the result follow from a single measurement. With a
	// second one, the newest snapshot could go before the spare ones, or a write be refused although some are left.
	for s.lacks(bytes) {
		switch mayDelete := !s.isAtQuota(); {
		case mayDelete && len(spare) > 0:
			s.deleteSnapshot(spare[0])
			spare = spare[1:]
		case s.partial != nil:
			s.abandonPartial()
		case mayDelete && len(newest) > 0:
			s.deleteLastSnapshot(newest[0])
			newest = nil
		default:
			return false
		}
	}
	return true
}

// abandonPartial frees the space of the snapshot that is being written. The caller must hold s.mu.
func (s *snapshotSpace) abandonPartial() {
	if s.stopCheck != nil {
		s.stopCheck()
	}
	// Closing the file makes its writer fail and remove it, but the caller needs the space now.
	err := errors.Join(s.partial.Truncate(0), s.partial.Close())
	s.env.Info("abandoned a metadata snapshot to free up space", "err", err)
	s.partial = nil
	s.starved.Store(true)
}

// deleteUntilFree deletes snapshots in the given order until enough bytes are free. The caller must hold s.mu.
func (s *snapshotSpace) deleteUntilFree(list []MetadataSnapshot, bytes int64) {
	for ; len(list) > 0 && s.lacks(bytes) && !s.isAtQuota(); list = list[1:] {
		s.deleteSnapshot(list[0])
	}
}

func (s *snapshotSpace) deleteLastSnapshot(snap MetadataSnapshot) {
	s.env.Warn("the disk is nearly full, so the last metadata snapshot is deleted: free up space")
	s.starved.Store(true)
	s.deleteSnapshot(snap)
}

func (s *snapshotSpace) deleteSnapshot(snap MetadataSnapshot) {
	err := removeSnapshot(s.dataDir, snap.Name)
	if err == nil {
		s.env.Info("deleted a metadata snapshot to free up space", "snapshot", snap.Name)
		// Some file systems reuse the space only after a commit.
		err = durable.SyncDir(filepath.Join(s.dataDir, snapshotsName))
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		s.env.Warn("cannot delete a metadata snapshot", "err", err)
	}
}

// wouldDisplaceNewest reports whether admitSnapshot might have to delete the newest periodic snapshot.
func (s *snapshotSpace) wouldDisplaceNewest(bytes int64, required bool) bool {
	_, spareBytes, newestBytes := s.measureSnapshots()
	return newestBytes > 0 && (required || newestBytes > bytes) && s.lacks(bytes+snapshotHeadroom-spareBytes)
}

// admitSnapshot makes room for writing a snapshot of the given size to f, which must then be closed with
// closeSnapshot. It deletes nothing unless the snapshot would then fit. Concurrent writes can still take the freed
// space, and may then leave the node without a periodic snapshot, as they do through makeRoom.
//
// The newest snapshot is normally spared, since a failure would leave neither. It gives way to a snapshot without
// which the node cannot start, and to a much smaller one: after a mass deletion, the values that it holds could
// otherwise prevent its own replacement for ever.
//
// Errors: block.ErrDiskFull.
func (s *snapshotSpace) admitSnapshot(f *os.File, bytes int64, required bool) error {
	_, spareBytes, newestBytes := s.measureSnapshots()
	s.mu.Lock()
	defer s.mu.Unlock()
	spare, newest, _ := s.listExpendable()
	if !required {
		bytes += snapshotHeadroom
	}
	if required || newestBytes > bytes {
		spare, spareBytes = append(spare, newest...), spareBytes+newestBytes
	}

	free, err := s.free()
	if err == nil && free+spareBytes >= bytes {
		s.deleteUntilFree(spare, bytes)
		free, err = s.free()
	}
	if err != nil {
		return err
	}
	s.starved.Store(free < bytes)
	if free < bytes {
		return errNoRoomForSnapshot(bytes, free)
	}
	s.partial = f
	return nil
}

func errNoRoomForSnapshot(bytes, free int64) error {
	return fmt.Errorf("%w: a snapshot needs %d bytes, but only %d are free outside the reserve", block.ErrDiskFull,
		bytes, max(0, free))
}

// checkPartial runs the check of the admitted snapshot, which must end soon after its context and must not call s. The
// check maps the file, and a truncation would make it fault at any point, even while bbolt holds a lock.
func (s *snapshotSpace) checkPartial(ctx context.Context, check func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan struct{})
	defer close(done)

	s.mu.Lock()
	s.stopCheck = func() {
		cancel()
		<-done
	}
	s.mu.Unlock()
	return check(ctx)
}

// closeSnapshot closes the file of a snapshot.
//
// Errors: block.ErrDiskFull if makeRoom has abandoned the snapshot.
func (s *snapshotSpace) closeSnapshot(f *os.File) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.partial, s.stopCheck = nil, nil
	err := f.Close()
	if errors.Is(err, os.ErrClosed) {
		return fmt.Errorf("%w: the snapshot was abandoned to make room for data", block.ErrDiskFull)
	}
	return err
}
