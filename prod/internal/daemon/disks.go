package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"granary/core/api/admin/nodeinfo"
	"granary/core/store/block"
	"granary/core/store/block/array"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
	"granary/prod/internal/config"
	"granary/prod/internal/diskfs"
	"granary/prod/internal/sched"
)

// disksName is the file that records the block disks of a node with several, one "id path" line per disk.
const disksName = "DISKS"

// blockDisks combines the block disks into one array.
type blockDisks struct {
	*array.Array
	slots []*diskSlot // in the order of the array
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
	// ways that snapshots do not help with, such as a quota.
	const attemptsMax = 8
	for attempt := 1; ; attempt++ {
		evictable := b.diskSnapshotBytes() > 0 // read first, because a concurrent write may evict the snapshot
		err := b.Array.Write(ctx, h, data)
		switch {
		case !errors.Is(err, block.ErrDiskFull) || errors.Is(err, diskfs.ErrNoInodes) || attempt == attemptsMax:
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
		return s.evictableBytes()
	}
	return 0
}

// Usage implements local.Disk. The space of snapshots that Write would delete counts as free.
func (b *blockDisks) Usage(ctx context.Context) (local.DiskUsage, error) {
	usage, err := b.Array.Usage(ctx)
	if err != nil || usage.ReadOnly != nil || usage.Free == 0 && slices.ContainsFunc(b.MemberDisks(), lacksInodes) {
		return usage, err
	}
	if b.snapshots != nil {
		usage.Free += b.snapshots.expendableBytes()
	}
	usage.Free += b.diskSnapshotBytes()
	return usage, nil
}

// lacksInodes reports whether a disk would accept blocks if it had inodes left.
func lacksInodes(m local.MemberDisk) bool {
	disk, open := m.Disk.(*diskfs.Disk)
	return open && m.Failed == nil && m.ReadOnly == nil && m.Weight > 0 && disk.CheckInodes() != nil
}

// Close closes all block disks.
func (b *blockDisks) Close() error {
	var errs []error
	for _, s := range b.slots {
		errs = append(errs, s.close())
	}
	return errors.Join(errs...)
}

// Spool implements transfer.SpoolFileFactory on the first disk with enough free space.
func (b *blockDisks) Spool() (f transfer.SpoolFile, err error) {
	err = fmt.Errorf("%w: every disk is offline: see granary status", block.ErrDisk)
	for _, m := range b.MemberDisks() {
		if m.Failed != nil {
			continue
		}
		if f, err = m.Disk.(*diskfs.Disk).Spool(); err == nil {
			return f, nil
		}
	}
	return nil, err
}

// openDisks opens the block disks and verifies that they are the ones used at the last start. A node starts without
// those that are missing or mismatched; see checkAnyDiskUsable. failed is called when a sync fails on the last disk in
// use. If readOnly is set, no disk is modified.
func (dd *dataDir) openDisks(env *sched.Env, c config.Data, failed func(error), readOnly bool) (*blockDisks, error) {
	slots, known, err := dd.planDisks(c)
	if err != nil {
		return nil, err
	}
	place := diskSnapshot(slots[0].opts.Root)
	if len(c.Disks) == 0 && len(known) == 0 && !readOnly && place.exists() && !place.wasWrittenBy(env.Self()) {
		// This node references none of the disk's blocks, so its scrub would delete them.
		return nil, place.foreignError()
	}

	b := &blockDisks{slots: slots}
	parts, errs := make([]local.MemberDisk, len(slots)), make([]error, len(slots))
	// Open the disks concurrently, so that their delays do not add up.
	var wg sync.WaitGroup
	for i, s := range slots {
		s.opts.ReadOnly = readOnly
		s.opts.Failed = func(cause error) { // Open itself calls this for a new disk, before there is an array
			if b.Array == nil || !b.TakeOffline(s.opts.ID.String(), cause) {
				failed(cause)
			}
		}
		wg.Go(func() { parts[i], errs[i] = s.openAtStart(env) })
	}
	wg.Wait()

	if err = errors.Join(errs...); err == nil {
		err = checkAnyDiskUsable(parts, !readOnly)
	}
	if err == nil {
		b.Array, err = array.New(env, parts)
	}
	if err == nil && !readOnly {
		err = dd.recordOpenDisks(c, known, parts)
	}
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return b, nil
}

// planDisks returns a slot for each configured disk, and the disks that the node has used before. It modifies nothing.
func (dd *dataDir) planDisks(c config.Data) (slots []*diskSlot, known []knownDisk, err error) {
	known, knownErr := dd.readKnownDisks()
	single, singleErr := dd.singleDiskOptions(c)
	list, listErr := c.BlockDisks()
	single.Encryption, single.WrappedKey = dd.key, dd.wrappedKey
	switch err := errors.Join(knownErr, singleErr, listErr); {
	case err != nil:
		return nil, nil, err
	case len(list) == 0 && len(known) > 0:
		return nil, nil, dd.errDisksUnlisted(known)
	case len(known) == 0 && single.ID != diskfs.ID{}: // the node has had a single disk until now
		known = []knownDisk{{single.ID, single.Root}}
	}
	if len(list) == 0 {
		return []*diskSlot{{opts: single, capacity: 1}}, known, nil
	}

	for _, d := range list {
		s := &diskSlot{opts: single, capacity: int64(d.Capacity)}
		s.opts.Root, s.opts.ID = d.Path, diskfs.ID{}
		found, _ := diskfs.ReadDiskID(d.Path) // opening the disk reports the error
		for _, k := range known {
			// The ID takes precedence, because the disk may have moved to another mount point.
			if k.id == found || k.path == d.Path && s.isNew() {
				s.opts.ID = k.id
			}
		}
		if s.isNew() && found != (diskfs.ID{}) {
			err = errors.Join(err, errForeignDisk(d.Path, found))
		}
		slots = append(slots, s)
	}
	return slots, known, err
}

// checkAnyDiskUsable returns an error if all disks have failed. If mayBeLate is set, it accepts that all are merely
// absent, since they may yet be mounted. A directory that has blocks needs the operator instead.
func checkAnyDiskUsable(parts []local.MemberDisk, mayBeLate bool) error {
	errs := local.OfflineDiskErrors(parts)
	isPresent := func(m local.MemberDisk) bool { found, err := diskfs.HasBlocks(m.Name); return found || err != nil }
	if len(errs) < len(parts) || mayBeLate && !slices.ContainsFunc(parts, isPresent) {
		return nil
	}
	return fmt.Errorf("no block disk is usable: %w", errors.Join(errs...))
}

func (dd *dataDir) errDisksUnlisted(known []knownDisk) error {
	return fmt.Errorf("data.disks is empty, but this node has blocks on %d disks: list them in data.disks, using "+
		"PATH=0 to drain a disk (see %s)", len(known), dd.filePath(disksName))
}

func errForeignDisk(path string, id diskfs.ID) error {
	if place := diskSnapshot(path); place.exists() {
		return place.foreignError()
	}
	return fmt.Errorf("data.disks: %s: %w: disk %s does not belong to this node", path, diskfs.ErrWrongDisk, id)
}

// knownDisk is a block disk recorded at an earlier start.
type knownDisk struct {
	id   diskfs.ID
	path string
}

// readKnownDisks reads the DISKS file. It returns nil if the node has never used data.disks. If lines are
// damaged, it returns an error and the disks of the other lines.
func (dd *dataDir) readKnownDisks() (known []knownDisk, err error) {
	raw, err := os.ReadFile(dd.filePath(disksName))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for _, line := range strings.Split(strings.TrimSuffix(string(raw), "\n"), "\n") {
		text, path, ok := strings.Cut(line, " ")
		if id, idErr := diskfs.ParseID(text); idErr == nil && ok {
			known = append(known, knownDisk{id, path})
		} else {
			err = fmt.Errorf("%w: file %s: line %.80q: expected a disk ID and a directory", errDiskRecord,
				dd.filePath(disksName), line)
		}
	}
	return known, err
}

// recordOpenDisks records the disks that a start has opened, so that the next one recognizes them.
func (dd *dataDir) recordOpenDisks(c config.Data, known []knownDisk, parts []local.MemberDisk) error {
	if len(c.Disks) == 0 {
		if len(known) > 0 {
			return nil
		}
		return writeDurable(dd.filePath(diskName), parts[0].ID+"\n")
	}
	var now []knownDisk
	for _, p := range parts {
		if disk, open := p.Disk.(*diskfs.Disk); open {
			now = append(now, knownDisk{disk.ID(), p.Name})
		}
	}
	return dd.recordDisks(append(now, known...))
}

// recordDisks writes the DISKS file. Of several entries for one disk, the first is kept.
func (dd *dataDir) recordDisks(disks []knownDisk) error {
	text := ""
	for _, k := range disks {
		if !strings.Contains(text, k.id.String()) {
			text += k.id.String() + " " + k.path + "\n"
		}
	}
	if raw, err := os.ReadFile(dd.filePath(disksName)); err == nil && string(raw) == text {
		return nil
	}
	return writeDurable(dd.filePath(disksName), text)
}

// diskStatuses returns the status of each block disk, or nil if there is only one.
func (b *blockDisks) diskStatuses(ctx context.Context) (list []nodeinfo.Disk) {
	parts := b.MemberDisks()
	if len(parts) == 1 {
		return nil // the node's totals already describe a single disk
	}

	for _, p := range parts {
		d := nodeinfo.Disk{ID: p.ID, Path: p.Name, Share: p.Weight, ReadOnly: p.ReadOnly != nil}
		err := p.Failed
		if err == nil {
			var u local.DiskUsage
			u, err = p.Disk.Usage(ctx)
			d.Total, d.Free = u.Total, u.Free
		}
		if err != nil {
			d.Error = err.Error()
		}
		list = append(list, d)
	}
	return list
}
