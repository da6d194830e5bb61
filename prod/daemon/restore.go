package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/node"
	"granary/core/store/block/local"
	"granary/prod/bolt"
	"granary/prod/config"
	"granary/prod/internal/durable"
	"granary/prod/point"
	"granary/prod/sched"
)

// ErrNoSnapshot means that the data directory has no snapshot with the requested name.
var ErrNoSnapshot = errors.New("no such snapshot")

// ErrDisksMissing means that some of the node's block disks are missing.
var ErrDisksMissing = errors.New("disks are missing")

// ErrSnapshotDamaged means that a snapshot failed its integrity check.
var ErrSnapshotDamaged = errors.New("damaged snapshot")

// RestoreResult describes a completed restore.
type RestoreResult struct {
	Snapshot      MetadataSnapshot
	Replaced      string // path of the preserved previous store; empty if there was none
	MissingBlocks int    // blocks recorded in the snapshot but no longer on disk
	DamagedValues int64  // rows whose values are lost, and must be repaired from other nodes
}

// RestoreSnapshot replaces the metadata store of a stopped node with a snapshot, and preserves the previous store in
// the snapshots directory. The restored store gets a new identity, because it lacks the writes that the node
// acknowledged after the snapshot. A crash at any point leaves one of the two stores in place. A snapshot on a
// block disk can also be restored into an empty data directory.
//
// Errors: ErrInUse, ErrFormat, ErrNotDataDir, ErrNoSnapshot, ErrDisksMissing; ErrSnapshotDamaged if granary check
// would reject the snapshot for more than its value files; context and file system errors.
func RestoreSnapshot(ctx context.Context, c config.Config, name string) (RestoreResult, error) {
	for _, snap := range listDiskSnapshots(c.Data) {
		if snap.Name != name {
			continue
		}
		if err := snap.disk.rebuildDataDir(c.Data.Dir); err != nil {
			return RestoreResult{}, fmt.Errorf("rebuild the data directory from %s: %w", snap.disk.dir(), err)
		}
	}
	f, err := lockExistingDataDir(c)
	if err != nil {
		return RestoreResult{}, err
	}
	defer f.close()
	return f.restoreSnapshot(ctx, c.Data, name)
}

func (f *dataDir) restoreSnapshot(ctx context.Context, c config.Data, name string) (result RestoreResult, err error) {
	if result.Snapshot, err = findSnapshot(c, name); err != nil {
		return result, err
	}
	fresh := f.filePath(restoredName)
	defer removeRestoreLeftovers(f.path)
	from := snapshotPath(f.path, result.Snapshot.Name)
	if result.Snapshot.disk != "" {
		from = result.Snapshot.disk.storePath()
	}
	if err := copyMetadataStore(fresh, from); err != nil {
		return result, err
	}
	env := sched.New([32]byte{}, sched.Options{})
	defer env.Stop(taskTimeout)
	disk, err := f.openDisksReadOnly(env, c)
	if err != nil {
		return result, err
	}
	defer disk.Close()
	if absent := local.OfflineDiskErrors(disk.MemberDisks()); len(absent) > 0 {
		return result, fmt.Errorf("%w: %w: the restored store would treat their blocks as lost; mount the "+
			"disks, or remove them from data.disks", ErrDisksMissing, errors.Join(absent...))
	}
	if result.DamagedValues, err = f.verifySnapshot(ctx, env, fresh); err != nil {
		return result, err
	}
	opts := bolt.DefaultOptions()
	opts.Encryption = f.key
	store, err := bolt.Open(env, fresh, opts)
	if err != nil {
		return result, err
	}
	if err = f.admitStore(store); err == nil {
		result.MissingBlocks, err = node.RenewStoreIdentity(ctx, env, store, disk)
	}
	if err = errors.Join(err, store.Close()); err != nil {
		return result, err
	}
	return result, f.replaceMetadataStore(fresh, &result)
}

// findSnapshot looks up a snapshot by name.
func findSnapshot(c config.Data, name string) (MetadataSnapshot, error) {
	list, err := ListRestorableSnapshots(c)
	if err != nil {
		return MetadataSnapshot{}, err
	}
	var names []string
	for _, s := range list {
		if s.Name == name {
			return s, nil
		}
		names = append(names, s.Name)
	}
	return MetadataSnapshot{}, fmt.Errorf("%w: %.80q; available snapshots: %s", ErrNoSnapshot, name,
		cmp.Or(strings.Join(names, ", "), "none"))
}

// verifySnapshot checks the integrity of a copy of the metadata store, and returns ErrSnapshotDamaged if it is
// corrupt.
//
// Snapshots share their value files, so rejecting damage in those would let one bad sector spoil every snapshot.
// Such a snapshot is accepted if its faults are confined to rows, which the node can repair.
func (f *dataDir) verifySnapshot(ctx context.Context, env *sched.Env, path string) (damagedValues int64, _ error) {
	var report *node.CheckReport
	var failed error
	files, err := bolt.CheckFile(path, bolt.Options{Encryption: f.key}, func(r kv.Reader) error {
		report, failed = node.OfflineChecker{Env: env, KV: r}.Check(ctx)
		return nil
	})
	switch {
	case failed != nil:
		return 0, failed
	case err != nil:
		return 0, fmt.Errorf("%w: %w", ErrSnapshotDamaged, err)
	case report.Unsupported > 0:
		return 0, fmt.Errorf("%d records of the snapshot have an %w: restore it with the version of granary that "+
			"wrote it", report.Unsupported, codec.ErrUnsupported)
	case report.Faulty > 0 && (files.DamagedValues == 0 || report.RowsMissing || report.LocalStateDamaged):
		return 0, fmt.Errorf("%w: %d faults, the first: %s", ErrSnapshotDamaged, report.Faulty, report.Faults[0])
	}
	return files.DamagedValues, nil
}

// replaceMetadataStore installs the file fresh as the metadata store, and preserves the previous store.
func (f *dataDir) replaceMetadataStore(fresh string, result *RestoreResult) error {
	if err := point.Pass("daemon/restore-ready"); err != nil {
		return err
	}
	kept := filepath.Join(snapshotsName, replacedPrefix+time.Now().UTC().Format(snapshotTimeFormat)+snapshotSuffix)
	err := f.preserveCurrentStore(f.filePath(kept), result)
	if err == nil {
		err = point.Pass("daemon/restore-kept")
	}

	// Value files with the same name have the same content, so the directory can serve both stores until the
	// rename decides between them. After a crash, the next start clears away the files of the other one.
	restored := map[string]bool{}
	if err == nil {
		err = transferValueFiles(f.filePath(metadataName), fresh, func(to, from string) error {
			restored[to] = true
			return os.Rename(from, to)
		})
	}
	if err == nil {
		err = point.Pass("daemon/restore-values")
	}
	if err == nil {
		err = os.Rename(fresh, f.filePath(metadataName))
	}
	if err == nil {
		err = point.Pass("daemon/restore-renamed")
	}
	if err != nil {
		return err
	}
	if err := durable.SyncDir(f.path); err != nil {
		return err
	}

	// The other files have been preserved with the previous store.
	files, err := listDirPaths(f.filePath(metadataName) + bolt.ValueDirSuffix)
	for _, file := range files {
		if !restored[file] {
			err = errors.Join(err, os.Remove(file))
		}
	}
	return err
}

// copyMetadataStore copies the files of a metadata store. Unlike a snapshot, a replaced store may have log files.
func copyMetadataStore(to, from string) error {
	if err := bolt.RemoveFiles(to); err != nil { // leftovers from a crash
		return err
	}
	copies := bolt.FilePaths(to)
	for i, name := range bolt.FilePaths(from) {
		if err := copyAndSyncFile(copies[i], name); err != nil && (i == 0 || !errors.Is(err, os.ErrNotExist)) {
			return err
		}
	}
	return transferValueFiles(to, from, linkOrCopyFile)
}

// preserveCurrentStore links or copies the files of the current metadata store, if any, to the path kept. The
// bbolt file comes last, so that a store is never listed without its other files.
func (f *dataDir) preserveCurrentStore(kept string, result *RestoreResult) error {
	if err := transferValueFiles(kept, f.filePath(metadataName), linkOrCopyFile); err != nil {
		return err
	}
	to := bolt.FilePaths(kept)
	for i, from := range slices.Backward(bolt.FilePaths(f.filePath(metadataName))) {
		switch err := linkOrCopyFile(to[i], from); {
		case errors.Is(err, os.ErrNotExist): // the store was lost, or has no log
		case err != nil:
			return err
		case i == 0:
			result.Replaced = kept
		}
	}
	return durable.SyncDir(f.filePath(snapshotsName))
}
