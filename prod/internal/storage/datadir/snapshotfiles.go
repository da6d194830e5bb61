package datadir

import (
	"cmp"
	"errors"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/failpoint"
)

// A snapshot has the layout of a closed metadata store: a bbolt file, and next to it a directory of value files,
// which are hard links where possible. The bbolt file is created last and removed first, so a snapshot that is
// listed is complete.

func snapshotPath(data, name string) string {
	return filepath.Join(data, snapshotsName, name+snapshotSuffix)
}

// path returns the path of the snapshot's bbolt file.
func (s MetadataSnapshot) path(data string) string {
	if s.disk != "" {
		return s.disk.storePath()
	}
	return snapshotPath(data, s.Name)
}

// removeSnapshot deletes a snapshot, unless it is already gone.
func removeSnapshot(data, name string) error {
	path := snapshotPath(data, name)
	err := os.RemoveAll(path)
	if err == nil {
		err = errors.Join(durable.SyncDir(filepath.Dir(path)), failpoint.Pass("datadir/snapshot-unlisted"))
	}
	if err != nil {
		return err
	}
	return bolt.RemoveFiles(path)
}

// removeSnapshotLeftovers deletes the remains of snapshots and restores that were interrupted. Neither may be in
// progress.
func removeSnapshotLeftovers(data string, hold *recoveryHold) error {
	paths, err := listDirPaths(filepath.Join(data, snapshotsName))
	mayLackDisk := diskfs.FindFileSystem(data).IsUnion() // the rest of a snapshot may then be on that disk
	for _, path := range paths {
		owner, isValueDir := strings.CutSuffix(path, bolt.ValueDirSuffix)
		name, _, _ := strings.Cut(filepath.Base(path), snapshotSuffix)
		snap, isOurs := parseSnapshotName(name)
		if !isOurs && name != linkProbeName {
			continue
		}
		if isValueDir && (snap.prefix == replacedPrefix || hold.protects(name) || mayLackDisk) {
			continue // the values may be all that is left of a replaced store or a held snapshot
		}
		if strings.HasSuffix(path, ".tmp") {
			err = errors.Join(err, os.RemoveAll(path))
		} else if isValueDir && !slices.Contains(paths, owner) {
			err = errors.Join(err, bolt.RemoveFiles(owner))
		}
	}
	return errors.Join(err, removeRestoreLeftovers(data))
}

// removeRestoreLeftovers deletes the working copy of a restore, including any surplus value files that bolt.Open has
// set aside. The snapshot still has those.
func removeRestoreLeftovers(data string) error {
	paths, err := listDirPaths(data)
	for _, path := range paths {
		if strings.HasPrefix(filepath.Base(path), restoredName) {
			err = errors.Join(err, os.RemoveAll(path))
		}
	}
	return err
}

// listDirPaths returns the paths of the entries of a directory, which need not exist.
func listDirPaths(dir string) (paths []string, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		paths = append(paths, filepath.Join(dir, e.Name()))
	}
	return paths, err
}

// sumFileSizes returns the total size of those of the files that exist.
func sumFileSizes(paths ...string) (bytes int64) {
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}

// linkProbeName is the temporary link of canLinkSnapshots.
const linkProbeName = "link.tmp"

// canLinkSnapshots reports whether files of the data directory can be hard-linked into its snapshot directory.
func canLinkSnapshots(data string) bool {
	probe := filepath.Join(data, snapshotsName, linkProbeName)
	defer os.Remove(probe)
	return os.Link(filepath.Join(data, formatName), probe) == nil
}

// linkOrCopyFile makes a file's content available at a new path.
func linkOrCopyFile(to, from string) error {
	err := os.Link(from, to)
	if err == nil || errors.Is(err, os.ErrNotExist) {
		return err
	}
	return copyAndSyncFile(to, from)
}

// copyAndSyncFile copies a file to a new path and syncs the copy.
func copyAndSyncFile(to, from string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	if durable.IsReadError(err) { // the kernel copies in one call, whose error always names the destination
		_, readErr := io.Copy(io.Discard, io.NewSectionReader(in, 0, math.MaxInt64))
		err = cmp.Or(readErr, err)
	}
	if err == nil {
		err = durable.SyncFile(out)
	}
	return errors.Join(err, out.Close())
}

// placeValueFiles durably adds files to the value directory of a store, by calling place for each.
func placeValueFiles(store string, files []string, place func(to, from string) error) error {
	if len(files) == 0 {
		return nil
	}
	dir := store + bolt.ValueDirSuffix
	if err := createPrivateDir(dir); err != nil {
		return err
	}
	for _, from := range files {
		if err := place(filepath.Join(dir, filepath.Base(from)), from); err != nil {
			return err
		}
	}
	return durable.SyncDir(dir)
}

// transferValueFiles is placeValueFiles for all value files of the closed store from.
func transferValueFiles(to, from string, place func(to, from string) error) error {
	files, err := bolt.ValueFilePaths(from)
	if err != nil {
		return err
	}
	return placeValueFiles(to, files, place)
}

// addValueBytes adds the sizes of their value files to the snapshots in list. A file with several links is counted
// for the last snapshot that has it, and not at all if the live store has it. Each size is thus the space that
// deleting the snapshot frees, if the list is deleted in order.
func addValueBytes(data string, list []MetadataSnapshot) {
	type inode struct{ device, number uint64 }
	seen := map[inode]bool{}
	countUnseen := func(store string) (bytes int64) {
		paths, _ := listDirPaths(store + bolt.ValueDirSuffix) // files that vanish meanwhile take no space
		for _, path := range paths {
			var stat syscall.Stat_t
			err := syscall.Stat(path, &stat)
			if id := (inode{uint64(stat.Dev), stat.Ino}); err == nil && !seen[id] {
				seen[id] = true
				bytes += stat.Size
			}
		}
		return bytes
	}

	if len(list) > 0 {
		countUnseen(filepath.Join(data, metadataName))
	}
	for i, snap := range slices.Backward(list) {
		list[i].Bytes += countUnseen(snapshotPath(data, snap.Name))
	}
}
