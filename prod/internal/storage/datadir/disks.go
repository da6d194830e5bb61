package datadir

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"granary/core/lib/stall"
	"granary/core/service/nodeinfo"
	"granary/core/store/block"
	"granary/core/store/block/array"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
	"granary/prod/internal/storage/datadir/internal/freespace"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/encryption"
	"granary/prod/internal/system/sched"
)

// blockDisks combines the block disks into one array.
type blockDisks struct {
	*array.Array
	slots []*diskSlot // in the order of the array
	// snapshots is nil unless a disk shares its file system with the metadata snapshots.
	snapshots *snapshotSpace
	// snapshotter is nil until the node has started.
	snapshotter atomic.Pointer[diskSnapshotter]
	// expendable and evictable measure the space that deleting either kind of snapshot would free.
	expendable, evictable *stall.Sampler[int64]
	// ballast measures the ballast file. Like expendable, it requires snapshots.
	ballast *stall.Sampler[int64]
}

// newSampler returns a sampler for a measurement whose delay cannot be blamed on one particular disk.
func newSampler[T any](env *sched.Env, measure func() T) *stall.Sampler[T] {
	return stall.NewSampler(stall.NewWatchdog(env, nil), func() (T, error) { return measure(), nil })
}

// fileDisk returns the handle of a disk, or nil if it was never opened. Its calls block while the disk hangs.
func fileDisk(m local.MemberDisk) *diskfs.Disk {
	disk, _ := array.Unwrap(m).(*diskfs.Disk)
	return disk
}

// attachProbes keeps a disk that hangs from blocking the callers of a running node, and prepares probeDisks. An absent
// disk is awaited for the given grace period.
func (b *blockDisks) attachProbes(env *sched.Env, grace time.Duration) {
	b.WatchForHangs()
	for _, s := range b.slots {
		id := s.opts.ID.String()
		s.onAbsent = func(cause error) { b.MarkAbsent(id, cause, grace) }
		s.attachWatchdog(b.Watchdog(id))
	}
	b.expendable = newSampler(env, func() int64 { return b.snapshots.expendableBytes() })
	b.ballast = newSampler(env, func() int64 { return freespace.BallastSize(b.snapshots.dataDir) })
	b.evictable = newSampler(env, func() int64 { return b.snapshotter.Load().evictableBytes() })
}

// probeDisks marks the disks that have disappeared as absent. It does not wait for a disk that is slow to respond.
func (b *blockDisks) probeDisks(ctx context.Context) {
	for i, m := range b.MemberDisks() {
		if m.IsOnline() || m.State() == local.DiskBroken {
			_, _ = b.slots[i].presence.Get(ctx) // the probe reports to the array
		}
	}
}

// shareSpaceWith lets blocks displace snapshots, if a disk that receives blocks is on their file system.
func (b *blockDisks) shareSpaceWith(s *snapshotSpace) {
	for _, d := range b.MemberDisks() {
		if d.Weight > 0 && s.quota.Covers(d.Name) {
			b.snapshots = s
		}
	}
}

// Write implements local.Disk. If all disks are full, it deletes snapshots to make room.
func (b *blockDisks) Write(ctx context.Context, h block.Hash, data []byte) error {
	return b.WriteAll(ctx, []local.File{{Hash: h, Data: data}})[0]
}

// WriteAll implements local.BatchWriter. It makes room like Write.
func (b *blockDisks) WriteAll(ctx context.Context, files []local.File) []error {
	hadSnapshot := b.hasDiskSnapshot() // read first, because a concurrent write may evict the snapshot
	errs := b.Array.WriteAll(ctx, files)
	for i, f := range files {
		errs[i] = b.retryIfFull(ctx, f, errs[i], hadSnapshot)
	}
	return errs
}

// retryIfFull repeats a write whose result was err, for as long as the disks are full and snapshots can be deleted.
// hadSnapshot is the result of hasDiskSnapshot before that write.
func (b *blockDisks) retryIfFull(ctx context.Context, f local.File, err error, hadSnapshot bool) error {
	// Concurrent writes can take the freed space. The attempts are bounded because a disk can also be full in
	// ways that snapshots do not help with, such as a quota.
	const attemptsMax = 8
	for attempt := 1; ; attempt++ {
		switch {
		case !errors.Is(err, block.ErrDiskFull) || errors.Is(err, diskfs.ErrNoInodes) || attempt == attemptsMax:
			return err
		case b.snapshots != nil && b.snapshots.makeRoom(int64(len(f.Data))):
		case b.diskSnapshotBytes(ctx) > 0 && b.snapshotter.Load().evict():
		case hadSnapshot && !b.hasDiskSnapshot():
		default:
			return err
		}
		hadSnapshot = b.hasDiskSnapshot()
		err = b.Array.WriteAll(ctx, []local.File{f})[0]
	}
}

func (b *blockDisks) hasDiskSnapshot() bool {
	s := b.snapshotter.Load()
	return s != nil && s.bytes.Load() > 0
}

func (b *blockDisks) diskSnapshotBytes(ctx context.Context) (bytes int64) {
	if b.hasDiskSnapshot() {
		bytes, _ = b.evictable.Get(ctx) // 0 if it is unknown
	}
	return bytes
}

// Usage implements local.Disk. The space of snapshots that Write would delete counts as free.
func (b *blockDisks) Usage(ctx context.Context) (local.DiskUsage, error) {
	usage, err := b.Array.Usage(ctx)
	if err != nil {
		return usage, err
	}
	if usage.ReadOnly != nil {
		return usage, nil
	}
	if usage.Free == 0 && b.lacksInodes(ctx) {
		return usage, nil
	}
	if b.snapshots != nil {
		bytes, _ := b.expendable.Get(ctx) // 0 if it is unknown
		usage.Free += bytes
		usage.Reserved += sampleOf(ctx, b.ballast)
	}
	usage.Free += b.diskSnapshotBytes(ctx)
	return usage, nil
}

// lacksInodes reports whether a disk would accept blocks if it had inodes left.
func (b *blockDisks) lacksInodes(ctx context.Context) bool {
	for i, m := range b.MemberDisks() {
		if b.slots[i].findFaults(ctx, m).inodes != nil {
			return true
		}
	}
	return false
}

// Close closes all block disks, except those that hang. The next start treats them as after a crash.
func (b *blockDisks) Close() error {
	var errs []error
	for _, s := range b.slots {
		if s.watchdog != nil && s.watchdog.Err() != nil {
			errs = append(errs, fmt.Errorf("the disk at %s was not closed: %w", s.opts.Root, stall.ErrHung))
			continue
		}
		errs = append(errs, s.close())
	}
	return errors.Join(errs...)
}

// Spool implements transfer.SpoolFileFactory on the first disk with enough free space.
func (b *blockDisks) Spool() (transfer.SpoolFile, error) {
	return b.CreateSpoolFile(func(m local.MemberDisk) (transfer.SpoolFile, error) { return fileDisk(m).Spool() })
}

// openDisks opens the block disks and verifies that they are the ones used at the last start. A node starts without
// those that are missing or mismatched; see checkAnyDiskUsable. failed is called when a sync fails on the last disk in
// use. user is the storage of the node that will write to the disks; if it is nil, no disk is modified.
func (in *Inspection) openDisks(env *sched.Env, failed func(error), user *Storage) (*blockDisks, error) {
	readOnly := user == nil
	if in.disks.err != nil {
		return nil, in.disks.err
	}
	c := in.opts.Config.Data
	slots := in.newDiskSlots()
	known := in.disks.known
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
		s.opts.Evict = in.diskEviction
		s.opts.MustExist = s.isNew() && in.mustDirExist(s.opts.Root)
		if !readOnly {
			s.opts.UsePacks, s.opts.IsHeld = true, user.hold.isActive
			s.opts.ChooseCipher = encryption.FastestCipher
			s.opts.MetadataQuota, s.opts.IsMemoryScarce = user.ballast.Quota, user.isMemoryScarce
			s.opts.OnDamage = func(h block.Hash) { user.node.Blocks().Local.ReportCorruption(h) }
		}
		s.opts.Failed = func(cause error) { // Open itself calls this for a new disk, before there is an array
			if b.Array == nil || !b.TakeOffline(parts[i].ID, cause) {
				failed(cause)
			}
		}
		wg.Go(func() {
			defer warnWhileOpening(env, s.opts.Root, in.tuning.DiskTimeout)()
			parts[i], errs[i] = s.openAtStart(env, in.tuning.DiskTimeout, in.tuning.AbsentDiskGrace)
			s.opts.Evict = diskfs.EvictAllButBlockFiles // the disk is opened again only after a fault
		})
	}
	wg.Wait()

	err := errors.Join(errs...)
	if err == nil {
		err = checkAnyDiskUsable(parts, !readOnly)
	}
	if err == nil {
		b.Array, err = array.New(env, parts)
	}
	if err == nil && !readOnly {
		b.attachProbes(env, in.tuning.AbsentDiskGrace)
		err = in.recordOpenDisks(c, known, parts)
	}
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return b, nil
}

// newDiskSlots returns a slot for each configured disk.
func (in *Inspection) newDiskSlots() (slots []*diskSlot) {
	for _, d := range in.disks.configured {
		slots = append(slots, &diskSlot{opts: in.diskOptions(d.knownDisk), capacity: d.capacity})
	}
	return slots
}

func (in *Inspection) diskOptions(disk knownDisk) diskfs.Options {
	c := in.opts.Config.Data
	return diskfs.Options{
		Root:       disk.path,
		ID:         disk.id,
		Reserve:    int64(c.Reserve),
		NoSync:     !c.Fsync,
		Encryption: in.key,
		WrappedKey: in.wrappedKey,
	}
}

// checkAnyDiskUsable returns an error if all disks have failed. If mayBeLate is set, it accepts that all are merely
// absent or unreadable, since they may yet come back. A directory that has blocks needs the operator instead.
func checkAnyDiskUsable(parts []local.MemberDisk, mayBeLate bool) error {
	errs := local.OfflineDiskErrors(parts)
	isPresent := func(m local.MemberDisk) bool {
		if m.IsUnresponsive() || isReadFailure(m.Cause()) {
			return false
		}
		found, err := diskfs.HasBlocks(m.Name)
		return found || err != nil
	}
	if len(errs) < len(parts) {
		return nil
	}
	if mayBeLate && !slices.ContainsFunc(parts, isPresent) {
		return nil
	}
	return fmt.Errorf("no block disk is usable: %w", errors.Join(errs...))
}

// diskStatuses returns the status of each block disk, or nil if there is only one.
func (b *blockDisks) diskStatuses(ctx context.Context) (list []nodeinfo.Disk) {
	parts := b.MemberDisks()
	if len(parts) == 1 {
		return nil // the node's totals already describe a single disk
	}

	for _, p := range parts {
		d := nodeinfo.Disk{ID: p.ID, Path: p.Name, Share: p.Weight, ReadOnly: p.IsReadOnly()}
		err := p.Cause()
		if p.IsOnline() {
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
