package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"granary/core/api/admin"
	"granary/core/store/block"
	"granary/core/store/block/array"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
	"granary/prod/config"
	"granary/prod/diskfs"
	"granary/prod/sched"
)

// disksName is the file that records the block disks of a node with several, one "id path" line per disk.
const disksName = "DISKS"

// blockDisks combines the open block disks into one array.
type blockDisks struct {
	*array.Array
	open []*diskfs.Disk
	// snapshots is nil unless a disk shares its file system with the metadata snapshots.
	snapshots *snapshotSpace
	// snapshotter is nil until the node has started.
	snapshotter atomic.Pointer[diskSnapshotter]
}

// shareSpaceWith lets blocks displace snapshots, if a disk that receives blocks is on their file system.
func (b *blockDisks) shareSpaceWith(s *snapshotSpace) {
	for _, d := range b.MemberDisks() {
		var disk, data syscall.Stat_t
		if d.Weight > 0 && syscall.Stat(d.Name, &disk) == nil && syscall.Stat(s.dataDir, &data) == nil &&
			disk.Dev == data.Dev {
			b.snapshots = s
		}
	}
}

// Write implements local.Disk. If all disks are full, it deletes snapshots to make room.
func (b *blockDisks) Write(ctx context.Context, h block.Hash, data []byte) error {
	// Concurrent writes can take the freed space. The attempts are bounded because a disk can also be full in
	// ways that snapshots do not help with, such as a lack of inodes.
	const attemptsMax = 8
	for attempt := 1; ; attempt++ {
		evictable := b.diskSnapshotBytes() > 0 // read first, because a concurrent write may evict the snapshot
		err := b.Array.Write(ctx, h, data)
		switch {
		case !errors.Is(err, block.ErrDiskFull) || attempt == attemptsMax:
			return err
		case b.snapshots != nil && b.snapshots.makeRoom(int64(len(data))):
		case evictable:
			b.snapshotter.Load().evict()
		default:
			return err
		}
	}
}

func (b *blockDisks) diskSnapshotBytes() int64 {
	if s := b.snapshotter.Load(); s != nil {
		return s.bytes.Load()
	}
	return 0
}

// Usage implements local.Disk. The space of snapshots that Write would delete counts as free.
func (b *blockDisks) Usage(ctx context.Context) (local.DiskUsage, error) {
	usage, err := b.Array.Usage(ctx)
	if err == nil && b.snapshots != nil {
		usage.Free += b.snapshots.expendableBytes()
	}
	usage.Free += b.diskSnapshotBytes()
	return usage, err
}

// Close closes all block disks.
func (b *blockDisks) Close() error {
	var errs []error
	for _, d := range b.open {
		errs = append(errs, d.Close())
	}
	return errors.Join(errs...)
}

// Spool implements transfer.SpoolFileFactory on the first disk with enough free space.
func (b *blockDisks) Spool() (f transfer.SpoolFile, err error) {
	for _, d := range b.open {
		if f, err = d.Spool(); err == nil {
			return f, nil
		}
	}
	return nil, err
}

// openDisks opens the block disks and verifies that they are the ones used at the last start. A node with
// several disks starts without the missing or mismatched ones, as long as one remains. failed is called when
// no writable disk is left. If readOnly is set, no disk is modified.
func (f *dataDir) openDisks(env *sched.Env, c config.Data, failed func(error), readOnly bool) (*blockDisks, error) {
	known, err := f.readKnownDisks()
	if err != nil {
		return nil, err
	}
	if len(c.Disks) > 0 {
		return f.openDiskArray(env, c, known, failed, readOnly)
	}
	if len(known) > 0 {
		return nil, f.errDisksUnlisted(known)
	}
	opts, err := f.singleDiskOptions(c)
	if err != nil {
		return nil, err
	}
	if place := diskSnapshot(opts.Root); opts.ID == (diskfs.ID{}) && !readOnly && place.exists() {
		// A new data directory references none of the disk's blocks, so its scrub would delete them.
		return nil, place.foreignError()
	}
	opts.Failed, opts.ReadOnly, opts.Encryption, opts.WrappedKey = failed, readOnly, f.key, f.wrappedKey
	disk, err := diskfs.Open(env, opts)
	if err != nil {
		return nil, err
	}
	b := &blockDisks{open: []*diskfs.Disk{disk}}
	b.Array, err = array.New(env, []local.MemberDisk{{ID: disk.ID().String(), Name: opts.Root, Disk: disk,
		Weight: 1}})
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	if opts.ID == (diskfs.ID{}) && !readOnly {
		err = writeDurable(f.filePath(diskName), disk.ID().String()+"\n")
	}
	return b, err
}

// checkBlockDirAdoption keeps a new node from adopting a data.block_dir that contains blocks, which its scrub would
// delete. An operator who wants a node to rejoin with its blocks provides the node's old key. The check must therefore
// precede the creation of a key, or the next attempt to start would pass it.
func checkBlockDirAdoption(c config.Data) error {
	_, err := os.Lstat(filepath.Join(c.Dir, keyName))
	if c.BlockDir == "" || !errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if used, err := diskfs.HasBlocks(c.BlockDir); !used {
		return err
	}
	return fmt.Errorf("data.block_dir: %w: %s contains blocks, but the data directory %s has no %s: check that it is "+
		"mounted, or see \"Lost data directory\" in docs/how-to/recover.md", diskfs.ErrWrongDisk, c.BlockDir, c.Dir,
		keyName)
}

func (f *dataDir) errDisksUnlisted(known []knownDisk) error {
	return fmt.Errorf("data.disks is empty, but this node has blocks on %d disks: list them in data.disks, using "+
		"PATH=0 to drain a disk (see %s)", len(known), f.filePath(disksName))
}

func errForeignDisk(path string, id diskfs.ID) error {
	if place := diskSnapshot(path); place.exists() {
		return place.foreignError()
	}
	return fmt.Errorf("data.disks: %s: %w: disk %s does not belong to this node: if its data is not needed, empty "+
		"the directory", path, diskfs.ErrWrongDisk, id)
}

// knownDisk is a block disk recorded at an earlier start.
type knownDisk struct {
	id   diskfs.ID
	path string
}

// readKnownDisks reads the DISKS file. It returns nil if the node has never used data.disks.
func (f *dataDir) readKnownDisks() (known []knownDisk, err error) {
	raw, err := os.ReadFile(f.filePath(disksName))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for _, line := range strings.Split(strings.TrimSuffix(string(raw), "\n"), "\n") {
		text, path, ok := strings.Cut(line, " ")
		id, err := diskfs.ParseID(text)
		if err != nil || !ok {
			return nil, fmt.Errorf("file %s: line %.80q: expected a disk ID and a directory", f.filePath(disksName),
				line)
		}
		known = append(known, knownDisk{id, path})
	}
	return known, nil
}

// openDiskArray opens the disks listed in data.disks.
func (f *dataDir) openDiskArray(env *sched.Env, c config.Data, known []knownDisk, failed func(error),
	readOnly bool) (*blockDisks, error) {
	if single, err := f.singleDiskOptions(c); err != nil {
		return nil, err
	} else if len(known) == 0 && single.ID != (diskfs.ID{}) { // the node had a single disk until now
		known = append(known, knownDisk{single.ID, single.Root})
	}
	list, err := c.BlockDisks()
	if err != nil {
		return nil, err
	}
	s := &diskOpener{env: env, data: c, dir: f, known: known, failed: failed, readOnly: readOnly,
		parts: make([]local.MemberDisk, len(list)), disks: make([]*diskfs.Disk, len(list))}
	errs := make([]error, len(list))
	var wg sync.WaitGroup
	for i, d := range list {
		wg.Go(func() { errs[i] = s.openDisk(i, d) })
	}
	wg.Wait()
	b := &blockDisks{}
	for _, d := range s.disks {
		if d != nil {
			b.open = append(b.open, d)
		}
	}
	err = errors.Join(errs...)
	if err == nil {
		if b.Array, err = array.New(env, s.parts); err == nil {
			s.setArray(b.Array)
		}
	}
	if err == nil && !readOnly {
		err = f.recordDisks(known, s.disks, list)
	}
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return b, nil
}

// diskOpener holds the shared state for opening the disks of data.disks concurrently.
type diskOpener struct {
	env      *sched.Env
	data     config.Data
	dir      *dataDir
	known    []knownDisk
	failed   func(error)
	readOnly bool
	parts    []local.MemberDisk
	disks    []*diskfs.Disk

	lock  sync.Mutex
	array *array.Array
}

// openDisk opens the i-th disk. If a previously used disk is missing or mismatched, the failure is recorded
// in its local.MemberDisk. Failing to open a new directory is an error.
func (s *diskOpener) openDisk(i int, d config.BlockDisk) error {
	opts := diskfs.Options{Root: d.Path, Reserve: int64(s.data.Reserve), NoSync: !s.data.Fsync,
		ReadOnly: s.readOnly, Encryption: s.dir.key, WrappedKey: s.dir.wrappedKey}
	found, err := diskfs.ReadDiskID(d.Path)
	used := false
	for _, k := range s.known {
		if k.id == found && err == nil {
			opts.ID = k.id // the disk may have moved to another mount point
		} else if k.path == d.Path && opts.ID == (diskfs.ID{}) {
			opts.ID = k.id
		}
		used = used || k.path == d.Path || k.id == found && err == nil
	}
	if !used && err == nil && found != (diskfs.ID{}) {
		return errForeignDisk(d.Path, found)
	}
	var disk *diskfs.Disk
	opts.Failed = func(err error) { s.failDisk(disk.ID().String(), err) }
	disk, err = diskfs.Open(s.env, opts)
	if err == nil {
		s.disks[i] = disk
		s.parts[i] = local.MemberDisk{ID: disk.ID().String(), Name: d.Path, Disk: disk, Weight: int64(d.Capacity)}
		if d.Capacity < 0 {
			var u local.DiskUsage
			if u, err = disk.Usage(s.env.Background()); err == nil {
				s.parts[i].Weight = u.Total
			}
		}
	}
	if err != nil && (!used || errors.Is(err, diskfs.ErrInUse)) {
		return fmt.Errorf("data.disks: %w", err)
	}
	if err != nil {
		s.env.Error("disk is unusable; starting without it", "at", d.Path, "cause", err)
		s.parts[i] = local.MemberDisk{ID: opts.ID.String(), Name: d.Path, Failed: err}
	}
	return nil
}

// setArray sets the array from which failDisk removes disks.
func (s *diskOpener) setArray(a *array.Array) {
	s.lock.Lock()
	defer s.lock.Unlock()
	s.array = a
}

// failDisk takes a disk out of service after a failed sync. If no disk remains, the node stops.
func (s *diskOpener) failDisk(id string, cause error) {
	s.lock.Lock()
	a := s.array
	s.lock.Unlock()
	if a == nil || !a.TakeOffline(id, cause) {
		s.failed(cause)
	}
}

// recordDisks writes the current and the previously used disks to the DISKS file.
func (f *dataDir) recordDisks(known []knownDisk, disks []*diskfs.Disk, list []config.BlockDisk) error {
	var now []knownDisk
	for i, d := range disks {
		if d != nil {
			now = append(now, knownDisk{d.ID(), list[i].Path})
		}
	}
	text := ""
	for _, k := range append(now, known...) {
		if !strings.Contains(text, k.id.String()) {
			text += k.id.String() + " " + k.path + "\n"
		}
	}
	if raw, err := os.ReadFile(f.filePath(disksName)); err == nil && string(raw) == text {
		return nil
	}
	return writeDurable(f.filePath(disksName), text)
}

// diskStatuses returns the status of each block disk, or nil if there is only one.
func (b *blockDisks) diskStatuses(ctx context.Context) (list []admin.Disk) {
	parts := b.MemberDisks()
	if len(parts) == 1 {
		return nil // the node's totals already describe a single disk
	}
	for _, p := range parts {
		d := admin.Disk{ID: p.ID, Path: p.Name, Share: p.Weight}
		err := p.Failed
		if p.Disk != nil {
			u, usageErr := p.Disk.Usage(ctx)
			d.Total, d.Free, err = u.Total, u.Free, errors.Join(err, usageErr)
		}
		if err != nil {
			d.Error = err.Error()
		}
		list = append(list, d)
	}
	return list
}
