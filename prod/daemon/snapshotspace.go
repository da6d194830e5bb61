package daemon

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/prod/internal/durable"
)

// snapshotHeadroom is the free space that a periodic snapshot must leave, in bytes. The metadata file grows in
// steps of this size, so a snapshot that left less would soon be deleted again.
const snapshotHeadroom = 16 << 20

// snapshotSpace decides which snapshots give up their disk space to clients' data, or to a newer snapshot. It is
// safe for concurrent use, and does not call the node, because it runs inside metadata transactions.
type snapshotSpace struct {
	env     rt.Env
	dataDir string
	// free returns the free space of the data directory outside the reserve, in bytes.
	free func() (int64, error)

	// upgradeFinished makes the pre-upgrade snapshots expendable.
	upgradeFinished atomic.Bool
	// starved is set while the newest snapshot is missing or outdated for lack of space.
	starved atomic.Bool

	mu      sync.Mutex
	partial *os.File // the snapshot that is being written, if any
}

// listExpendable returns the snapshots that may be deleted: spare ones in the order of their deletion, and the
// newest periodic snapshot, if there is one.
func (s *snapshotSpace) listExpendable() (spare, newest []MetadataSnapshot) {
	all, _ := ListSnapshots(s.dataDir) // snapshots that cannot be listed cannot be deleted either
	var upgrades []MetadataSnapshot
	for _, snap := range all {
		switch {
		case snap.prefix == replacedPrefix:
		case snap.prefix == "":
			spare, newest = append(spare, newest...), []MetadataSnapshot{snap}
		case s.upgradeFinished.Load():
			upgrades = append(upgrades, snap)
		}
	}
	return append(spare, upgrades...), newest
}

// expendableBytes returns the space that makeRoom can free.
func (s *snapshotSpace) expendableBytes() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	bytes := totalSize(slices.Concat(s.listExpendable()))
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

// makeRoom deletes snapshots until the given number of bytes is free, and reports whether it succeeded.
func (s *snapshotSpace) makeRoom(bytes int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	spare, newest := s.listExpendable()
	s.deleteUntilFree(spare, bytes)

	// Closing the file makes its writer fail and remove it, but the caller needs the space now.
	if s.partial != nil && s.lacks(bytes) {
		err := errors.Join(s.partial.Truncate(0), s.partial.Close())
		s.env.Info("abandoned a metadata snapshot to free up space", "err", err)
		s.partial = nil
		s.starved.Store(true)
	}

	if len(newest) > 0 && s.lacks(bytes) {
		s.env.Warn("the disk is nearly full, so the last metadata snapshot is deleted: free up space")
		s.starved.Store(true)
		s.deleteUntilFree(newest, bytes)
	}
	return !s.lacks(bytes)
}

// deleteUntilFree deletes snapshots in the given order until enough bytes are free. The caller must hold s.mu.
func (s *snapshotSpace) deleteUntilFree(list []MetadataSnapshot, bytes int64) {
	dir := filepath.Join(s.dataDir, snapshotsName)
	for ; len(list) > 0 && s.lacks(bytes); list = list[1:] {
		err := os.Remove(filepath.Join(dir, list[0].Name+snapshotSuffix))
		if err == nil {
			s.env.Info("deleted a metadata snapshot to free up space", "snapshot", list[0].Name)
			err = durable.SyncDir(dir) // some file systems reuse the space only after a commit
		}
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			s.env.Warn("cannot delete a metadata snapshot", "err", err)
		}
	}
}

// admitSnapshot makes room for writing a snapshot of the given size to f, which must then be closed with
// closeSnapshot. It deletes nothing unless the snapshot then fits. Only a snapshot without which the node cannot
// start may displace the newest one, since a failure would leave neither.
//
// Errors: block.ErrDiskFull.
func (s *snapshotSpace) admitSnapshot(f *os.File, bytes int64, required bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	spare, newest := s.listExpendable()
	if required {
		spare = append(spare, newest...)
	} else {
		bytes += snapshotHeadroom
	}

	free, err := s.free()
	if err == nil && free+totalSize(spare) >= bytes {
		s.deleteUntilFree(spare, bytes)
		free, err = s.free()
	}
	if err != nil {
		return err
	}
	if s.starved.Store(free < bytes); free < bytes {
		return fmt.Errorf("%w: a snapshot needs %d bytes, but only %d are free outside the reserve", block.ErrDiskFull,
			bytes, free)
	}
	s.partial = f
	return nil
}

// closeSnapshot closes the file of a snapshot.
//
// Errors: block.ErrDiskFull if makeRoom has abandoned the snapshot.
func (s *snapshotSpace) closeSnapshot(f *os.File) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.partial = nil
	err := f.Close()
	if errors.Is(err, os.ErrClosed) {
		return fmt.Errorf("%w: the snapshot was abandoned to make room for data", block.ErrDiskFull)
	}
	return err
}
