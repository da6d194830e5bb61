package array

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
)

// readFailuresMax is the number of consecutive failed reads after which a disk is taken offline.
const readFailuresMax = 16

// Array is a local.MultiDisk that distributes blocks over several disks. It is safe for concurrent use.
type Array struct {
	env     rt.Env
	ids     []string
	weights []int64
	names   []string
	disks   []block.Disk

	lock      rt.Locker
	failed    []error // per disk, why it is offline; nil while in use
	failures  []int   // consecutive failed reads, by disk
	onFailure func()
}

var _ local.MultiDisk = (*Array)(nil)

// New returns an array of the given disks. Each part needs a unique ID, a Name and a Weight, and either a
// Disk or, in Failed, the reason why it could not be opened. New fails if no disk is usable.
func New(env rt.Env, parts []local.MemberDisk) (*Array, error) {
	a := &Array{env: env, lock: env.NewLock(), onFailure: func() {}}
	var reasons []error
	for _, p := range parts {
		if slices.Contains(a.ids, p.ID) {
			return nil, fmt.Errorf("disk %s at %s is listed twice", p.ID, p.Name)
		}
		if p.Disk == nil && p.Failed == nil {
			p.Failed = block.ErrDisk
		}
		a.ids, a.names = append(a.ids, p.ID), append(a.names, p.Name)
		a.weights, a.disks = append(a.weights, p.Weight), append(a.disks, p.Disk)
		a.failed, a.failures = append(a.failed, p.Failed), append(a.failures, 0)
		if p.Failed != nil {
			reasons = append(reasons, fmt.Errorf("%s: %w", p.Name, p.Failed))
		}
	}
	if len(reasons) == len(parts) {
		return nil, fmt.Errorf("%w: no disk can be used: %w", block.ErrDisk, errors.Join(reasons...))
	}
	return a, nil
}

// MemberDisks returns the current state of each disk, in the order given to New.
func (a *Array) MemberDisks() []local.MemberDisk {
	a.lock.Lock()
	defer a.lock.Unlock()
	parts := make([]local.MemberDisk, len(a.ids))
	for i := range parts {
		parts[i] = local.MemberDisk{ID: a.ids[i], Name: a.names[i], Disk: a.disks[i], Failed: a.failed[i],
			Weight: a.weights[i]}
	}
	return parts
}

// OnDiskFailure registers f to be called whenever a disk goes offline, replacing any earlier function.
func (a *Array) OnDiskFailure(f func()) {
	a.lock.Lock()
	defer a.lock.Unlock()
	a.onFailure = f
}

// HomeDisk returns the index of the online disk on which a block belongs, or -1 if there is none.
func (a *Array) HomeDisk(h block.Hash) int {
	if places := a.preferredDisks(h); len(places) > 0 {
		return places[0]
	}
	return -1
}

// preferredDisks returns the indexes of the disks in use, in the block's order of preference.
func (a *Array) preferredDisks(h block.Hash) []int {
	places := rankDisks(a.ids, a.weights, h)
	a.lock.Lock()
	defer a.lock.Unlock()
	return slices.DeleteFunc(places, func(i int) bool { return a.failed[i] != nil })
}

// TakeOffline takes a disk offline, unless it is the last disk in use. It reports whether another disk remains in
// use.
func (a *Array) TakeOffline(id string, cause error) bool {
	i := slices.Index(a.ids, id)
	if i < 0 {
		rt.Break("array: no disk %q", id)
	}
	a.lock.Lock()
	first, othersInUse := a.failed[i] == nil, false
	for at, err := range a.failed {
		othersInUse = othersInUse || at != i && err == nil
	}
	if first = first && othersInUse; first {
		a.failed[i] = cause
	}
	watch := a.onFailure
	a.lock.Unlock()
	if first {
		a.env.Error("a disk failed and is offline until the node restarts", "disk", id, "at", a.names[i],
			"cause", cause)
		a.env.Count("disk_failures_total", 1)
		a.env.Sometimes("disk of several failed", true)
		watch()
	}
	return othersInUse
}

// notFoundError returns the error for a block that is on no disk in use: block.ErrNotFound, annotated with
// the cause if a disk is offline.
func (a *Array) notFoundError() error {
	a.lock.Lock()
	defer a.lock.Unlock()
	for i, err := range a.failed {
		if err != nil {
			return fmt.Errorf("%w: it may be on disk %s, which is not in use: %w", block.ErrNotFound, a.names[i], err)
		}
	}
	return block.ErrNotFound
}

// Write stores a block on the first disk in its order of preference that accepts it, and removes it from the
// others. A disk that returns block.ErrDisk is taken offline, unless it is the last disk.
func (a *Array) Write(ctx context.Context, h block.Hash, data []byte) error {
	var full error
	for _, i := range a.preferredDisks(h) {
		err := a.disks[i].Write(ctx, h, data)
		switch {
		case err == nil:
			return a.removeFromOtherDisks(ctx, h, i)
		case errors.Is(err, block.ErrDiskFull):
			full = err
			a.env.Sometimes("a block went to another disk, its own being full", true)
		case errors.Is(err, block.ErrDisk):
			if !a.TakeOffline(a.ids[i], err) {
				return err
			}
		default:
			return err
		}
	}
	if full != nil {
		return full
	}
	return a.noDiskError("write", h)
}

func (a *Array) noDiskError(op string, h block.Hash) error {
	return fmt.Errorf("%s block %v: %w: every disk is offline", op, h, block.ErrDisk)
}

// removeFromOtherDisks removes a block from every disk except keep. Failures are only logged, since the block is
// stored and the scrub will clean up.
func (a *Array) removeFromOtherDisks(ctx context.Context, h block.Hash, keep int) error {
	for _, i := range a.preferredDisks(h) {
		if i == keep {
			continue
		}
		if err := a.disks[i].Remove(ctx, h); err != nil && ctx.Err() == nil {
			a.env.Warn("failed to remove an old copy of a block from another disk", "block", h, "at", a.names[i],
				"err", err)
		}
	}
	return nil
}

// Read tries the online disks in the block's order of preference and returns the first file found. A disk
// whose reads fail persistently is taken offline.
func (a *Array) Read(ctx context.Context, h block.Hash, dst []byte) ([]byte, error) {
	var failure error
	for _, i := range a.preferredDisks(h) {
		got, err := a.disks[i].Read(ctx, h, dst)
		if err == nil || errors.Is(err, block.ErrNotFound) {
			a.lock.Lock()
			a.failures[i] = 0
			a.lock.Unlock()
		}
		switch {
		case err == nil:
			return got, nil
		case errors.Is(err, block.ErrDisk):
			failure = err
			a.recordReadFailure(ctx, i, err)
		case !errors.Is(err, block.ErrNotFound):
			return dst, err
		}
	}
	if failure == nil {
		failure = a.notFoundError()
	}
	return dst, fmt.Errorf("read block %v: %w", h, failure)
}

// recordReadFailure counts a failed read. It takes the disk offline after readFailuresMax consecutive failures,
// or immediately if the disk cannot report its usage either.
func (a *Array) recordReadFailure(ctx context.Context, i int, cause error) {
	a.lock.Lock()
	a.failures[i]++
	out := a.failures[i] >= readFailuresMax
	a.lock.Unlock()
	if _, err := a.disks[i].Usage(ctx); out || errors.Is(err, block.ErrDisk) {
		a.TakeOffline(a.ids[i], cause)
	}
}

// Remove deletes a block from every online disk.
func (a *Array) Remove(ctx context.Context, h block.Hash) error {
	var failed error
	for _, i := range a.preferredDisks(h) {
		if err := a.disks[i].Remove(ctx, h); err != nil {
			failed = err
		}
	}
	return failed
}

// List implements block.Disk. A block on several disks is listed once.
func (a *Array) List(ctx context.Context, shard byte) ([]block.Hash, error) {
	var all []block.Hash
	parts := a.MemberDisks()
	for i, p := range parts {
		if p.Failed != nil {
			continue
		}
		page, err := p.Disk.List(ctx, shard)
		if errors.Is(err, block.ErrDisk) && a.TakeOffline(p.ID, err) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("disk %s: %w", parts[i].Name, err)
		}
		all = append(all, page...)
	}
	slices.SortFunc(all, block.Hash.Compare)
	return slices.Compact(all), nil
}

// Usage implements block.Disk. It sums the disks in use, excluding disks that are being drained.
func (a *Array) Usage(ctx context.Context) (sum block.DiskUsage, err error) {
	for _, p := range a.MemberDisks() {
		if p.Failed != nil {
			continue
		}
		u, err := p.Disk.Usage(ctx)
		if errors.Is(err, block.ErrDisk) && a.TakeOffline(p.ID, err) {
			continue
		}
		if err != nil {
			return sum, fmt.Errorf("disk %s: %w", p.Name, err)
		}
		if p.Weight > 0 { // a weight of 0 means that the disk is being drained
			sum.Total, sum.Free = sum.Total+u.Total, sum.Free+u.Free
		}
	}
	return sum, nil
}
