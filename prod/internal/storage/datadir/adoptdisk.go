package datadir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"granary/prod/internal/storage/datadir/fscheck"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/encryption"
	"granary/prod/internal/system/sched"
	"granary/prod/internal/telemetry"
)

// ErrUnsuitableCopy means that a new node cannot use the copy of another node's block disk.
var ErrUnsuitableCopy = errors.New("this disk cannot fill a new node")

// ErrNotMounted means that a block directory has lost its own file system, and is now on the one around it.
var ErrNotMounted = errors.New("no file system is mounted")

// AdoptDisk makes a configured block directory a disk of the stopped node, whatever the disk's DISK file and the data
// directory's records of disks say. It suits an empty replacement too. No block is changed, and AdoptDisk can be
// repeated after a crash. If the disk has blocks that may be another node's, it begins a recovery hold.
//
// Errors: path is not configured, ErrNotDataDir, or those of diskfs.Adopt. Unless allowUnmounted is set, also
// ErrNotMounted, and the refusal of a new directory whose disk seems not to be mounted.
func (in *Inspection) AdoptDisk(path string, allowUnmounted bool) error {
	if err := in.requireDataDir(); err != nil {
		return err
	}
	i, err := in.findConfiguredDisk(path)
	if err != nil {
		return err
	}
	if !allowUnmounted {
		disk := in.disks.configured[i]
		err := cmp.Or(in.checkStillMounted(disk.path), in.checkNewDirExists(disk), in.checkOwnDisk(disk))
		if err != nil {
			return err
		}
	}
	return in.adoptConfiguredDisk(i)
}

// isMarkedReplacement reports whether a block directory has no blocks, and a marker from granary disk replace.
func isMarkedReplacement(root string) bool {
	if isHungDir(root) || !hasAnyEntry(root, diskfs.ReplacementMarker) {
		return false
	}
	hasBlocks, err := diskfs.HasBlocks(root)
	return !hasBlocks && err == nil
}

// adoptMarkedDisks adopts the disks that granary disk replace has marked, and renews the inspection. A disk that cannot
// be adopted stays offline.
func (in *Inspection) adoptMarkedDisks(ctx context.Context, log *telemetry.Log) error {
	for _, root := range listBlockDirs(in.opts.Config.Data) {
		if !isMarkedReplacement(root) {
			continue
		}
		if err := in.adoptMarkedDisk(root); err != nil {
			log.Warn("failed to adopt the replacement of a disk", "path", root, "err", err)
			continue
		}
		if err := in.lockAndInspect(ctx); err != nil {
			return err
		}
	}
	return nil
}

// adoptMarkedDisk removes the marker last, so that the next attempt completes an interrupted adoption.
func (in *Inspection) adoptMarkedDisk(root string) error {
	marker := filepath.Join(root, diskfs.ReplacementMarker)
	if err := in.AdoptDisk(root, hasAnyEntry(marker, diskfs.AllowUnmountedMarker)); err != nil {
		return err
	}
	return os.RemoveAll(marker)
}

// adoptReplacement gives the place of an offline disk of the running node to the marked one at its path.
func (st *Storage) adoptReplacement(s *diskSlot) error {
	st.adoptMu.Lock()
	defer st.adoptMu.Unlock()
	_ = s.close() // an error could only concern the lock file of the old disk
	if err := st.dir.checkPresence(); err != nil {
		return err
	}

	// The start, and any earlier adoption, have changed the record of the disks.
	in := *st.dir
	in.recorded = in.readDiskRecord()
	in.disks = in.planDisks()
	if err := in.recorded.err(); err != nil {
		return err
	}
	if err := in.adoptMarkedDisk(s.opts.Root); err != nil {
		return err
	}
	id, err := diskfs.ReadDiskID(s.opts.Root)
	if err != nil {
		return err
	}
	st.log.Info("adopted the replacement of a disk, and fetching its blocks", "path", s.opts.Root)
	st.disk.Replace(s.opts.ID.String(), id.String())
	s.opts.ID = id
	return nil
}

// checkStillMounted returns ErrNotMounted if a block directory is now on a file system that encloses its recorded mount
// point. That is usually the system disk, which the blocks would fill.
func (in *Inspection) checkStillMounted(path string) error {
	former, isRecorded := in.lastRun.mounts[absolutePath(path)]
	if !isRecorded {
		return nil
	}
	current, err := diskfs.FindMountPoint(path)
	if err != nil {
		return err
	}
	if current == former || !strings.HasPrefix(former, strings.TrimSuffix(current, "/")+"/") {
		return nil
	}
	return fmt.Errorf("%w at %s any more, so the blocks in %s would fill the one at %s; nothing was changed: mount "+
		"the disk or, to store the blocks there anyway, add --allow-unmounted", ErrNotMounted, former, path, current)
}

// AdoptCopiedDisks prepares a new node to join with its configured disks, which are copies of another node's. path is
// one of them. Only the operator can tell such a node from one whose data directory is not mounted.
//
// Errors: path is not configured, ErrUnsuitableCopy, or those of diskfs.Adopt and ResetNode.
func (in *Inspection) AdoptCopiedDisks(ctx context.Context, path string) error {
	i, err := in.findConfiguredDisk(path)
	if err != nil {
		return err
	}
	if !in.isNewWithBlocks() {
		return fmt.Errorf("%w: it has no blocks, or %s already holds a node's metadata", ErrUnsuitableCopy, in.path)
	}

	for _, root := range listBlockDirs(in.opts.Config.Data) {
		if err := checkCopiedDisk(ctx, root); err != nil {
			return err
		}
	}
	if hasAnyEntry(in.path, diskName, disksName) { // the node has run with other disks, and a reset would keep those
		if err := in.adoptConfiguredDisk(i); err != nil {
			return err
		}
	}
	_, err = in.ResetNode(ctx, true)
	return err
}

// findConfiguredDisk returns the index of a block directory in the plan.
func (in *Inspection) findConfiguredDisk(path string) (int, error) {
	i := slices.IndexFunc(in.disks.configured, func(d configuredDisk) bool { return isSamePath(d.path, path) })
	if i < 0 {
		return 0, fmt.Errorf("%s is not among the block directories of this node, %q: set data.disks or "+
			"data.block_dir first", path, listBlockDirs(in.opts.Config.Data))
	}
	return i, nil
}

// isNewWithBlocks reports whether the only traces of a cluster are on the block disks.
func (in *Inspection) isNewWithBlocks() bool {
	lacksStore := errors.Is(in.problem, errDataDirMissing) || errors.Is(in.problem, errMetadataLost)
	snapshots, _ := listSnapshotFiles(in.path)
	return lacksStore && len(snapshots) == 0 && slices.ContainsFunc(listBlockDirs(in.opts.Config.Data),
		func(root string) bool { return filepath.Dir(in.remains.data) == filepath.Clean(root) })
}

// checkCopiedDisk returns ErrUnsuitableCopy unless root is empty, or holds only unencrypted full copies of blocks.
func checkCopiedDisk(ctx context.Context, root string) error {
	const joinEmpty = "join with an empty disk instead"
	if diskfs.IsInUse(root) {
		return fmt.Errorf("%w: %s is in use by a running node: configure a copy of it", ErrUnsuitableCopy, root)
	}
	snapshot := diskSnapshot(root)
	if snapshot.size(nil) > 0 || snapshot.exists() || hasAnyEntry(snapshot.nodeDir(), nodeFileNames...) {
		return fmt.Errorf("%w: %s holds the key and the secrets of the node that wrote it: if this disk is a copy, "+
			"delete that directory; if it is this node's own, mount the data directory, or run granary check",
			ErrUnsuitableCopy, snapshot.dir())
	}
	if hasBlocks, err := diskfs.HasBlocks(root); !hasBlocks {
		return err
	}
	if key, err := diskfs.ReadWrappedKey(root); err != nil {
		return fmt.Errorf("%w: %s: %v: copy that file too", ErrUnsuitableCopy, root, err)
	} else if key != nil {
		return fmt.Errorf("%w: %s is encrypted, and each node must have a data key of its own: %s", ErrUnsuitableCopy,
			root, joinEmpty)
	}
	found, err := diskfs.SampleHasFragments(ctx, root)
	if found {
		return fmt.Errorf("%w: %s holds erasure-coded fragments, and each node needs different ones: %s",
			ErrUnsuitableCopy, root, joinEmpty)
	}
	return err
}

// adoptConfiguredDisk adopts and records the disk with the given index in the plan.
func (in *Inspection) adoptConfiguredDisk(i int) error {
	c := in.opts.Config.Data

	// Replacing a damaged record is one purpose of this function, so the error of the plan does not count.
	found, opts := in.disks.configured[i].found, in.diskOptions(in.disks.configured[i].knownDisk)

	hasBlocks, _ := diskfs.HasBlocks(opts.Root)
	if err := fscheck.RefuseUnion(opts.Root); err != nil && !hasBlocks {
		return err
	}

	// The blocks of a disk that the node cannot recognize may be another node's, and would look like garbage.
	if hasBlocks && (found != opts.ID || found == diskfs.ID{}) {
		if err := loadHold(c).begin(nil, true); err != nil {
			return err
		}
	}

	// The format of a lost DISK file is unknown. The new one gets that which this machine would have needed.
	opts.ChooseCipher = encryption.FastestCipher
	env := sched.New([32]byte{}, sched.Options{})
	defer env.Stop(taskTimeout)
	id, err := diskfs.Adopt(env, opts)
	if err != nil {
		return err
	}

	// The disk is adopted before it is recorded, so that a crash never leaves a record of an ID that no disk
	// has.
	if len(c.Disks) == 0 {
		return writeDurable(in.filePath(diskName), id.String()+"\n")
	}
	others := slices.DeleteFunc(in.disks.known, func(k knownDisk) bool { return k.id == opts.ID })
	err = in.recordDisks(append([]knownDisk{{id, opts.Root}}, others...))
	if err == nil && in.recorded.singleErr != nil { // the record from the time when the node had one disk is obsolete
		err = os.Remove(in.filePath(diskName))
	}
	return err
}
