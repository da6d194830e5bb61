package array

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/lib/stall"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
)

// Array is a local.MultiDisk that distributes blocks over several disks. It is safe for concurrent use.
type Array struct {
	env rt.Env

	onLateReadError func(block.Hash)

	// These are set by WatchForHangs.
	watchdogs       []*stall.Watchdog // by disk
	spoolSlots      []*rt.Semaphore   // by disk
	buffers, chunks rt.Pool           // of *[]byte, for blocks and for spool files
	tasks           *rt.Group

	lock     rt.Locker
	members  []local.MemberDisk // replaced rather than modified, so that it can be read without the lock
	indexes  map[string]int     // of members, by their present and former IDs
	onChange func()
}

var (
	_ local.MultiDisk   = (*Array)(nil)
	_ local.BatchWriter = (*Array)(nil)
)

// New returns an array of the given disks. Each one needs a unique ID, a Name and a Weight, and either a
// Disk or the health that local.UnopenedDisk returns.
func New(env rt.Env, members []local.MemberDisk) (*Array, error) {
	a := &Array{env: env, lock: env.NewLock(), onChange: func() {}, onLateReadError: func(block.Hash) {}}
	a.indexes = map[string]int{}
	for i, p := range members {
		if _, isKnown := a.indexes[p.ID]; isKnown {
			return nil, fmt.Errorf("disk %s at %s is listed twice", p.ID, p.Name)
		}
		if p.Disk == nil && p.IsOnline() {
			p.DiskHealth = local.UnopenedDisk(block.ErrDisk, 0)
		}
		a.indexes[p.ID], a.members = i, append(a.members, p)
	}
	return a, nil
}

// HomeDisk returns the index of the online disk on which a block belongs, or -1 if there is none. A disk remains the
// home of its blocks while it is read-only.
func (a *Array) HomeDisk(h block.Hash) int {
	if disks := a.rankOnlineDisks(h); len(disks) > 0 {
		return a.indexOf(disks[0].ID)
	}
	return -1
}

// rankOnlineDisks returns the disks in use, starting with the block's home disk.
func (a *Array) rankOnlineDisks(h block.Hash) []local.MemberDisk {
	members := a.currentMembers()
	ids, weights := make([]string, len(members)), make([]int64, len(members))
	for i, m := range members {
		ids[i] = m.ID
		if !m.IsDraining() {
			weights[i] = m.Weight
		}
	}
	ranked := make([]local.MemberDisk, 0, len(members))
	for _, i := range rankDisks(ids, weights, h) {
		if members[i].IsOnline() {
			ranked = append(ranked, members[i])
		}
	}
	return ranked
}

// preferredDisks returns the disks in use, in the block's order of preference. Read-only disks come last, because
// they keep their file of a block when Write replaces it, as the repair of a corrupt file does.
func (a *Array) preferredDisks(h block.Hash) []local.MemberDisk {
	disks := a.rankOnlineDisks(h)
	slices.SortStableFunc(disks, func(x, y local.MemberDisk) int {
		switch {
		case x.IsReadOnly() == y.IsReadOnly():
			return 0
		case y.IsReadOnly():
			return -1
		}
		return 1
	})
	return disks
}

// notFoundError returns the error for a block that is on no disk in use: block.ErrNotFound, annotated with
// the cause if a disk is offline. If all disks hang, there is nowhere to repair the block, so it is only unavailable.
func (a *Array) notFoundError() error {
	members := a.currentMembers()
	if !slices.ContainsFunc(members, func(m local.MemberDisk) bool { return !m.IsHung() }) {
		return classifyHang(stall.ErrHung)
	}
	for _, m := range members {
		if !m.IsOnline() {
			return fmt.Errorf("%w: it may be on disk %s, which is not in use: %w", block.ErrNotFound, m.Name, m.Cause())
		}
	}
	return block.ErrNotFound
}

// Write stores a block on the first disk in its order of preference that accepts it, and removes it from the
// others. A disk that fails with an I/O error is taken offline, unless it is the last disk.
func (a *Array) Write(ctx context.Context, h block.Hash, data []byte) error {
	return a.WriteAll(ctx, []local.File{{Hash: h, Data: data}})[0]
}

// diskBatch holds the files of a WriteAll that prefer the same disk.
type diskBatch struct {
	disk    local.MemberDisk
	files   []local.File
	indexes []int // of the files, in the argument of WriteAll
}

// WriteAll implements local.BatchWriter. The files that prefer the same disk are written together, and the disks work
// concurrently. A file that its disk refuses continues by itself, as in Write.
func (a *Array) WriteAll(ctx context.Context, files []local.File) []error {
	errs := make([]error, len(files))
	choices := make([][]local.MemberDisk, len(files))
	var batches []diskBatch
	for i, f := range files {
		choices[i] = a.disksForWrite(f.Hash)
		if len(choices[i]) == 0 {
			errs[i] = fmt.Errorf("write block %v: %w", f.Hash, a.noDiskError())
			continue
		}
		at := slices.IndexFunc(batches, func(b diskBatch) bool { return b.disk.ID == choices[i][0].ID })
		if at < 0 {
			at = len(batches)
			batches = append(batches, diskBatch{disk: choices[i][0]})
		}
		batches[at].files = append(batches[at].files, f)
		batches[at].indexes = append(batches[at].indexes, i)
	}

	panics := local.RunConcurrently(a.env, len(batches), func(n int) error {
		b := batches[n]
		for j, err := range local.WriteAll(ctx, a.env, b.disk.Disk, b.files) {
			i := b.indexes[j]
			errs[i] = a.finishWrite(ctx, files[i], choices[i], err)
		}
		return nil
	})
	if err := cmp.Or(panics...); err != nil {
		return slices.Repeat([]error{err}, len(files))
	}
	return errs
}

// disksForWrite returns the disks in use, in the order in which a write of the block tries them.
func (a *Array) disksForWrite(h block.Hash) []local.MemberDisk {
	disks := a.preferredDisks(h)
	slices.SortStableFunc(disks, func(x, y local.MemberDisk) int { return cmp.Compare(writeRank(x), writeRank(y)) })
	return disks
}

// finishWrite handles err, the result of writing a file to the first of disks, and tries the others if necessary.
func (a *Array) finishWrite(ctx context.Context, f local.File, disks []local.MemberDisk, err error) error {
	var full, readOnly, unavailable error
	h := f.Hash
	for i, m := range disks {
		if i > 0 {
			err = local.WriteAll(ctx, a.env, m.Disk, []local.File{f})[0]
		}
		switch {
		case err == nil:
			if m.State() == local.DiskWritesFail {
				a.recordResult(m, local.EventWriteSucceeded, nil)
			}
			a.removeFromOtherDisks(ctx, h, m.ID)
			return nil
		case errors.Is(err, block.ErrDiskFull):
			full = err
			a.env.Sometimes("a block went to another disk, its own being full", true)
		case errors.Is(err, block.ErrDiskReadOnly):
			readOnly = err
			a.recordResult(m, local.EventReadOnly, err)
		case errors.Is(err, local.ErrDiskUnavailable):
			unavailable = err
		case !errors.Is(err, block.ErrDisk) || !a.recordResult(m, local.EventWriteFailed, err):
			return err
		}
	}

	if err := cmp.Or(unavailable, full, readOnly); err != nil {
		return err
	}
	return fmt.Errorf("write block %v: %w", h, a.noDiskError())
}

// writeRank orders disks by their pressure, followed by those that the operator drains and those that are read-only.
func writeRank(m local.MemberDisk) local.SpacePressure {
	if m.Weight == 0 || m.IsReadOnly() {
		return local.Evacuate + 1
	}
	return m.Pressure
}

// noDiskError returns the error for an operation that found no disk in use.
func (a *Array) noDiskError() error {
	return fmt.Errorf("%w: %w", local.ErrNoDisk, errors.Join(local.OfflineDiskErrors(a.currentMembers())...))
}

// removeFromOtherDisks removes a block from every disk except keep. Failures are only logged, since the block is
// stored and the scrub will clean up.
func (a *Array) removeFromOtherDisks(ctx context.Context, h block.Hash, keep string) {
	for _, m := range a.preferredDisks(h) {
		if m.ID == keep {
			continue
		}
		switch err := m.Disk.Remove(ctx, h); {
		case errors.Is(err, block.ErrDiskReadOnly):
			a.recordResult(m, local.EventReadOnly, err)
		case err != nil && ctx.Err() == nil:
			a.env.Warn("failed to remove an old copy of a block from another disk", "block", h, "at", m.Name,
				"err", err)
		}
	}
}

// Read tries the online disks in the block's order of preference and returns the first file found.
func (a *Array) Read(ctx context.Context, h block.Hash, dst []byte) ([]byte, error) {
	var failure error
	for _, m := range a.preferredDisks(h) {
		got, err := m.Disk.Read(ctx, h, dst)
		switch {
		case err == nil:
			return got, nil
		case errors.Is(err, block.ErrDisk):
			failure = err
			a.recordReadFailure(ctx, m, err)
		case errors.Is(err, local.ErrDiskUnavailable):
			failure = cmp.Or(failure, err)
		case !errors.Is(err, block.ErrNotFound):
			return dst, err
		}
	}

	if failure == nil {
		failure = a.notFoundError()
	}
	return dst, fmt.Errorf("read block %v: %w", h, failure)
}

// recordReadFailure takes a disk offline if it is absent, or cannot report its usage either. No number of failed reads
// suffices, because they may all concern one pack, and the disk may have the only copies of its other blocks.
func (a *Array) recordReadFailure(ctx context.Context, m local.MemberDisk, cause error) {
	if errors.Is(cause, local.ErrDiskAbsent) {
		a.recordResult(m, local.EventAbsent, cause)
	} else if _, err := m.Disk.Usage(ctx); errors.Is(err, block.ErrDisk) {
		a.recordResult(m, local.EventUnreadable, cause)
	}
}

// Remove deletes a block from every writable disk. It fails if there is none. Otherwise a read-only or offline disk
// keeps its file for a later scrub, because an error would keep the other disks from freeing space.
func (a *Array) Remove(ctx context.Context, h block.Hash) error {
	var failed, readOnly error
	removed := false
	for _, m := range a.preferredDisks(h) {
		switch err := m.Disk.Remove(ctx, h); {
		case err == nil:
			removed = true
		case errors.Is(err, block.ErrDiskReadOnly):
			readOnly = err
			a.recordResult(m, local.EventReadOnly, err)
		default:
			failed = err
		}
	}
	if removed || failed != nil {
		return failed
	}
	return cmp.Or(readOnly, a.noDiskError())
}

// List implements block.Disk. A block on several disks is listed once.
func (a *Array) List(ctx context.Context, shard byte) ([]block.Hash, error) {
	var all []block.Hash
	var unsearched error
	err := a.eachOnlineDisk(func(m local.MemberDisk) error {
		page, err := m.Disk.List(ctx, shard)
		all = append(all, page...)
		if errors.Is(err, local.ErrUnsearched) { // the remaining disks must still be listed
			unsearched = cmp.Or(unsearched, fmt.Errorf("disk %s: %w", m.Name, err))
			return nil
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(all, block.Hash.Compare)
	return slices.Compact(all), unsearched
}

// OmitStored implements local.Searcher.
func (a *Array) OmitStored(ctx context.Context, shard byte, hashes []block.Hash) ([]block.Hash, error) {
	err := a.eachOnlineDisk(func(m local.MemberDisk) error {
		rest, err := local.OmitStored(ctx, m.Disk, shard, hashes)
		if err == nil {
			hashes = rest
		}
		return err
	})
	return hashes, err
}

// Walk implements block.Disk, in the order of hashes. It is faster to walk each of MemberDisks, as the scrub does.
func (a *Array) Walk(ctx context.Context, after block.Position) ([]block.Position, block.Position, error) {
	return local.WalkShards(ctx, after, a.List)
}

// Usage implements block.Disk. It sums the disks that receive blocks or, if there is none, the read-only disks. It
// also records which disks are read-only, so regular calls notice a change on an idle node.
func (a *Array) Usage(ctx context.Context) (block.DiskUsage, error) {
	var writable, readOnly block.DiskUsage
	err := a.eachOnlineDisk(func(m local.MemberDisk) error {
		u, err := m.Disk.Usage(ctx)
		if err != nil {
			return err
		}
		sum, event := &writable, local.EventWritable
		if u.ReadOnly != nil {
			sum, event = &readOnly, local.EventReadOnly
		}
		a.recordResult(m, event, u.ReadOnly)
		if m.Weight > 0 { // a weight of 0 means that the disk is being drained
			sum.Total += u.Total
			sum.Free += u.Free
			sum.Reserved += u.Reserved
			sum.ReadOnly = u.ReadOnly
		}
		return nil
	})

	if writable.Total == 0 {
		return readOnly, err
	}
	return writable, err
}

// eachOnlineDisk calls f for each disk in use. A disk for which f returns block.ErrDisk is taken offline, unless it is
// the last one. It fails if no disk is in use, which must not look like an empty disk.
func (a *Array) eachOnlineDisk(f func(local.MemberDisk) error) error {
	served := false
	for _, m := range a.currentMembers() {
		if !m.IsOnline() {
			continue
		}
		err := f(m)
		if err != nil && (!errors.Is(err, block.ErrDisk) || !a.recordResult(m, local.EventUnreadable, err)) {
			return fmt.Errorf("disk %s: %w", m.Name, err)
		}
		served = served || err == nil
	}
	if !served {
		return a.noDiskError()
	}
	return nil
}
