package datadir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"granary/core/lib/stall"
	"granary/core/rt"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/datadir/internal/formatfile"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/durable"
)

// diskSnapshot is the place for a metadata snapshot on a block disk, identified by the disk's root directory:
//
//	snapshot/
//	  OWNER                 the IDs of the cluster and the node; modified when an attempt begins
//	  metadata.db           the bbolt file; created last and removed first
//	  metadata.db-values/   its value files, and possibly others
//	  node/                 copies of nodeFileNames
//
// FORMAT is not beside metadata.db, so a node refuses to use the snapshot as its data directory.
type diskSnapshot string

// onBlockDisk opens the files of a diskSnapshot. Like package diskfs, it follows no symbolic link to a file.
var onBlockDisk = durable.Dir{}.NoFollow()

// nodeFileNames lists the other files that are needed to rebuild a data directory, in the order of their restoration.
// ENCRYPTION is rebuilt from the disk's own DISK file, so that a key rotation has no further copy to update.
var nodeFileNames = []string{formatName, keyName, diskName, disksName, versionName, configName}

func (ds diskSnapshot) storePath() string { return diskfs.SnapshotPath(string(ds)) }
func (ds diskSnapshot) tempPath() string  { return ds.storePath() + ".tmp" }
func (ds diskSnapshot) valueDir() string  { return ds.storePath() + bolt.ValueDirSuffix }
func (ds diskSnapshot) dir() string       { return filepath.Dir(ds.storePath()) }
func (ds diskSnapshot) nodeDir() string   { return filepath.Join(ds.dir(), "node") }
func (ds diskSnapshot) ownerPath() string { return filepath.Join(ds.dir(), "OWNER") }

// valuePath returns the path for the copy of one of the store's value files.
func (ds diskSnapshot) valuePath(original string) string {
	return filepath.Join(ds.valueDir(), filepath.Base(original))
}

// exists reports whether the disk has a complete snapshot.
func (ds diskSnapshot) exists() bool {
	_, err := os.Stat(ds.storePath())
	return err == nil
}

// isForeign reports whether the disk has a snapshot of another node or cluster. After the loss of its metadata store,
// a machine may well restart with an empty one, and must not then destroy the snapshot that was kept for this case.
// Later versions may append lines to the OWNER file.
func (ds diskSnapshot) isForeign(owner string) bool {
	raw, _ := onBlockDisk.ReadFile(ds.ownerPath()) // if in doubt, the snapshot is kept
	return ds.exists() && !strings.HasPrefix(string(raw), owner)
}

// wasWrittenBy reports whether the OWNER file names the given node.
func (ds diskSnapshot) wasWrittenBy(node rt.NodeID) bool {
	raw, _ := onBlockDisk.ReadFile(ds.ownerPath())
	return strings.Contains(string(raw), "\nnode "+node.String()+"\n")
}

func (ds diskSnapshot) foreignError() error {
	return fmt.Errorf("%w: %s is from an earlier data directory, and may be the only copy of its metadata: restore "+
		"it (see \"Lost data directory\" in docs/how-to/recover.md), or delete it", diskfs.ErrWrongDisk, ds.dir())
}

// untilDue returns the rest of the interval since the last attempt. It is the schedule's only use of the wall
// clock. A date in the future is reset, or else a node that restarts daily would wait until that date.
func (ds diskSnapshot) untilDue(interval time.Duration) time.Duration {
	info, err := os.Lstat(ds.ownerPath())
	if err != nil || !info.Mode().IsRegular() {
		return 0
	}
	age := time.Since(info.ModTime())
	if age < 0 {
		_ = os.Chtimes(ds.ownerPath(), time.Time{}, time.Now()) // the next start tries again
	}
	return interval - min(max(age, 0), interval)
}

// size returns the size of the snapshot and of the remains of an interrupted attempt, in bytes.
//
// Here and below, w is the disk's watchdog, or nil. Each file is a separate operation, so that a large snapshot is not
// mistaken for a hang.
func (ds diskSnapshot) size(w *stall.Watchdog) (bytes int64) {
	paths, _ := callWatched(w, ds.listValueFiles)
	for _, path := range append(paths, ds.storePath(), ds.tempPath()) {
		bytes += measureFile(w, path)
	}
	return bytes
}

// measureFile returns the size of a file, or 0 if it is unknown.
func measureFile(w *stall.Watchdog, path string) int64 {
	size, _ := callWatched(w, func() (int64, error) { return sumFileSizes(path), nil })
	return size
}

// callWatched is like runWatched, for an operation with a result.
func callWatched[R any](w *stall.Watchdog, f func() (R, error)) (R, error) {
	if w == nil {
		return f()
	}
	return stall.Call(rt.Forever, w, f)
}

// removeContent deletes the snapshot, but neither the OWNER file, which keeps the schedule, nor the files of other
// programs.
func (ds diskSnapshot) removeContent(w *stall.Watchdog) error {
	_, err := callWatched(w, func() (os.FileInfo, error) { return os.Lstat(ds.dir()) })
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	err = runWatched(w, func() error { return errors.Join(os.RemoveAll(ds.storePath()), durable.SyncDir(ds.dir())) })
	if err != nil {
		return err
	}

	paths, err := callWatched(w, ds.listValueFiles)
	for _, name := range nodeFileNames {
		paths = append(paths, filepath.Join(ds.nodeDir(), name), filepath.Join(ds.nodeDir(), name+".tmp"))
	}
	return errors.Join(err, removeOwnEntries(w, append(paths, ds.tempPath(), ds.valueDir(), ds.nodeDir())...),
		runWatched(w, func() error { return durable.SyncDir(ds.dir()) }))
}

// valueFileName matches the copy of a value file, and the remains of an interrupted one.
var valueFileName = regexp.MustCompile(`^[0-9a-f]{16}(\.tmp)?$`)

func (ds diskSnapshot) listValueFiles() ([]string, error) {
	paths, err := listDirPaths(ds.valueDir())
	return slices.DeleteFunc(paths, func(s string) bool { return !valueFileName.MatchString(filepath.Base(s)) }), err
}

// removeOwnEntries removes those of the paths that exist, in order. It keeps a directory that is not empty by then.
func removeOwnEntries(w *stall.Watchdog, paths ...string) (err error) {
	for _, path := range paths {
		e := runWatched(w, func() error { return os.Remove(path) })
		if errors.Is(e, stall.ErrHung) {
			return e
		}
		if !errors.Is(e, os.ErrNotExist) && !errors.Is(e, syscall.ENOTEMPTY) {
			err = errors.Join(err, e)
		}
	}
	return err
}

func (ds diskSnapshot) remove(w *stall.Watchdog) error {
	if err := ds.removeContent(w); err != nil {
		return err
	}
	return removeOwnEntries(w, ds.ownerPath(), ds.ownerPath()+".tmp", ds.dir())
}

// keepNodeFiles remembers files that the start has just validated or written, for the snapshot on a block disk. To read
// them again later would copy the damage of a failing device into the snapshot that is meant to survive it.
func (st *Storage) keepNodeFiles(names ...string) error {
	for _, name := range names {
		content, err := os.ReadFile(st.dir.filePath(name))
		if err == nil {
			st.nodeFiles[name] = string(content)
		} else if !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

// refreshNodeFiles takes up the two valid changes that occur while a node runs. FORMAT changes, but never to a lower
// level, and never from a node to a --dev store. The configuration file appears when the node joins a cluster; edits to
// it count from the next start.
func (st *Storage) refreshNodeFiles() {
	format, err := formatfile.Read(st.dir.path)
	isDemoted := st.savedFormat.Kind == formatfile.KindNode && format.Kind != formatfile.KindNode
	if err == nil && format.Level >= st.savedFormat.Level && !isDemoted {
		st.nodeFiles[formatName], st.savedFormat = format.Encode(), format
	}
	if st.nodeFiles[configName] == "" && len(config.ReadFileSettings(st.dir.filePath(configName))) > 0 {
		_ = st.keepNodeFiles(configName) // the next call tries again
	}
}

// saveNodeFiles writes those of nodeFileNames that differ. They may be newer than the snapshot, and should be: a
// restore has to know the disks that were added since.
func (ds diskSnapshot) saveNodeFiles(w *stall.Watchdog, files map[string]string) error {
	for _, name := range nodeFileNames {
		to := filepath.Join(ds.nodeDir(), name)
		content, ok := files[name]
		err := runWatched(w, func() error {
			if old, _ := onBlockDisk.ReadFile(to); !ok || string(old) == content {
				return nil
			}
			return writeDurable(to, content)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkNoLinks returns an error if a file of the snapshot is a symbolic link. A restore shares its code with the
// snapshots in the data directory, where links are allowed.
func (ds diskSnapshot) checkNoLinks() error {
	paths, _ := ds.listValueFiles() // the restore deals with value files that it cannot read
	for _, name := range nodeFileNames {
		paths = append(paths, filepath.Join(ds.nodeDir(), name))
	}
	for _, path := range append(paths, ds.storePath()) {
		if onBlockDisk.IsSymlink(path) {
			return fmt.Errorf("%s is a symbolic link: replace it with the file itself", path)
		}
	}
	return nil
}

// rebuildFrom creates the data directory, or completes one of the same node, with everything but the metadata store and
// the configuration. It overwrites nothing, and can be repeated after a crash. It then renews the inspection.
func (in *Inspection) rebuildFrom(ctx context.Context, ds diskSnapshot) error {
	if err := ds.checkNoLinks(); err != nil {
		return err
	}
	_, savedErr := formatfile.ReadKind(ds.nodeDir())
	savedKey, keyErr := onBlockDisk.ReadFile(filepath.Join(ds.nodeDir(), keyName))
	wrapped, diskErr := diskfs.ReadWrappedKey(string(ds))
	if err := errors.Join(savedErr, keyErr, diskErr); err != nil {
		return err
	}
	if err := in.claim(ctx); err != nil {
		return err
	}

	if in.hasOtherNodeKey(string(savedKey)) {
		return fmt.Errorf("its %s differs from that of the snapshot: move everything but %s out of the directory",
			keyName, configName)
	}

	lacks := func(name string) bool {
		_, err := os.Lstat(in.filePath(name))
		return errors.Is(err, os.ErrNotExist)
	}
	for _, name := range nodeFileNames {
		content, err := onBlockDisk.ReadFile(filepath.Join(ds.nodeDir(), name))
		if err == nil && name != configName && lacks(name) {
			err = writeDurable(in.filePath(name), string(content))
		}
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}

	if wrapped != nil && lacks(dataKeyName) {
		if err := in.writeDataKey(wrapped); err != nil {
			return err
		}
	}
	if err := createPrivateDir(in.filePath(snapshotsName)); err != nil {
		return err
	}
	return in.lockAndInspect(ctx)
}

// listDiskSnapshots lists the snapshots on the configured block disks. There are several only if a node was
// interrupted while it moved its snapshot, or if a disk has returned.
func listDiskSnapshots(c config.Data) (list []MetadataSnapshot) {
	for _, root := range slices.DeleteFunc(listBlockDirs(c), isHungDir) {
		place := diskSnapshot(root)
		if info, err := os.Stat(place.storePath()); err == nil {
			snap := MetadataSnapshot{Time: info.ModTime().UTC(), Bytes: place.size(nil), prefix: "disk-", disk: place}
			snap.Name = snap.formatName()
			list = append(list, snap)
		}
	}
	return list
}

// ListRestorableSnapshots returns the result of ListSnapshots, followed by the snapshots on the block disks. The data
// directory need not exist.
func ListRestorableSnapshots(c config.Data) ([]MetadataSnapshot, error) {
	list, err := ListSnapshots(c.Dir)
	return append(list, listDiskSnapshots(c)...), err
}
