package datadir

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"granary/core/store/block/local"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/system/durable"
)

// After a failed sync, the page cache can hold data that the disk lacks, and it outlives the process. Whoever locks the
// data directory therefore evicts its files, unless the previous holder of the lock has left evidence that the cache
// is sound. The evidence must be of success, because a failing disk may be unable to store a record of its failure.
//
// The evidence is a line in the file LOCK. Every version of granary empties that file when it takes the lock, so the
// line holds for one start, and does not survive a run of an older version. It needs no sync and no feature level: it
// describes the cache rather than the data, and its loss only makes one start slower.

// formatCleanStop returns the line that vouches for the present state of the directory. It names the inode and the
// modification time of the store, which every start changes. The line thus expires even if a failing or full disk
// keeps LOCK from being emptied, and does not apply to a copy of the directory.
func (dd *dataDir) formatCleanStop() (line string, ok bool) {
	info, err := os.Stat(dd.filePath(metadataName))
	if err != nil {
		return "", false
	}
	inode := info.Sys().(*syscall.Stat_t).Ino
	return fmt.Sprintf("stopped cleanly %d %d\n", inode, info.ModTime().UnixNano()), true
}

// readLockFile returns the process ID in a lock file, and the lines that follow it.
func readLockFile(file *os.File) (holder, rest string) {
	const sizeMax = 256
	raw, _ := io.ReadAll(io.LimitReader(file, sizeMax)) // an unreadable file is no evidence
	holder, rest, _ = strings.Cut(string(raw), "\n")
	return holder, rest
}

func formatLockHolder() string { return fmt.Sprintln(os.Getpid()) }

// dirLock is the lock of a data directory, and the state of the page cache for its holder.
type dirLock struct {
	file *os.File
	// followsCleanStop is set if the previous holder has vouched for the page cache.
	followsCleanStop bool
	// isCacheSound is set if it has, or if all files of the directory have been evicted since.
	isCacheSound bool
	// syncs notices the syncs that have failed since the lock was taken.
	syncs durable.SyncWatch
}

// newDirLock consumes the evidence in a file that has just been locked, and replaces it with the ID of this process.
func (dd *dataDir) newDirLock(file *os.File) *dirLock {
	_, evidence := readLockFile(file)
	expected, hasStore := dd.formatCleanStop()
	isConsumed := file.Truncate(0) == nil
	_, _ = file.WriteAt([]byte(formatLockHolder()), 0) // the ID only serves error messages

	isClean := hasStore && evidence == expected && isConsumed
	return &dirLock{
		file:             file,
		followsCleanStop: isClean,
		isCacheSound:     isClean,
		syncs:            durable.WatchSyncs(),
	}
}

// mustEvictCache reports whether the files of a locked directory and of its block disks must be read from the disks.
func (in *Inspection) mustEvictCache() bool { return in.opts.BypassCache || !in.lock.followsCleanStop }

// evictCache removes the files of the data directory from the page cache. A block disk evicts its own when it is
// opened, because it may hang or be mounted later.
//
// A file that cannot be opened is no error here, since the command may not need it: a damaged snapshot must not prevent
// a start. Only the store's mutable files are rewritten in place, and those must be evicted.
func (in *Inspection) evictCache() error {
	for _, path := range bolt.FilePaths(in.filePath(metadataName)) {
		if err := (durable.Dir{}).EvictTree(path, nil); err != nil {
			return err
		}
	}

	// Other directories may be block disks, or mount points that hang.
	ownDirs := []string{in.filePath(snapshotsName), in.filePath(metadataName) + bolt.ValueDirSuffix}
	entries, err := os.ReadDir(in.path)
	for _, e := range entries {
		path := filepath.Join(in.path, e.Name())
		if (e.Type().IsRegular() && e.Name() != lockName) || slices.Contains(ownDirs, path) {
			err = errors.Join(err, durable.Dir{}.EvictTree(path, nil))
		}
	}
	in.lock.isCacheSound = err == nil
	return nil
}

// RecordCleanStop lets the next start keep the page cache, unless a sync has failed or the stores could not be opened.
// The caller must ensure that no sync of this node is running or can begin: either all tasks have ended and Close has
// succeeded, or durable.PauseSyncs has.
func (st *Storage) RecordCleanStop() {
	lock := st.dir.lock
	if !lock.isCacheSound || lock.syncs.HasFailed() || st.isCacheInDoubt.Load() {
		return
	}

	// A block disk is evicted when it is opened. If that has never succeeded, the duty passes to the next start. An
	// attempt that hangs may also be in the middle of a sync.
	needsEviction := func(m local.MemberDisk) bool {
		return m.IsLate() && (st.dir.mustEvictCache() || m.IsUnresponsive())
	}
	if st.disk != nil && slices.ContainsFunc(st.disk.MemberDisks(), needsEviction) {
		return
	}

	if line, ok := st.dir.formatCleanStop(); ok {
		_, _ = lock.file.WriteAt([]byte(formatLockHolder()+line), 0) // a failure only makes the next start slower
	}
}
