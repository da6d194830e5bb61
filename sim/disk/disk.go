package disk

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
)

// Concurrency limits of a Disk.
const (
	WritesMax = 16 // concurrent Writes and Removes; further calls block
	ReadsMax  = 32 // concurrent Reads, Lists and Walks; further calls block
)

// HangInterval is how often a blocked call checks whether its disk still hangs.
const HangInterval = 250 * time.Millisecond

// Disk is a node's handle on an Image, valid for one incarnation of the node.
type Disk struct {
	env       rt.Env
	image     *Image
	boot      int
	writes    *rt.Semaphore
	reads     *rt.Semaphore
	busyUntil time.Duration // env.Now at which all queued transfers complete
	writeErr  error         // set by a failed sync; fails all later writes
}

// Open returns a handle on the image. Like the production implementation, it first syncs all visible files.
// Any earlier Disk on the same image returns ErrDisk from now on.
//
// Errors: ErrDisk.
func Open(env rt.Env, image *Image) (*Disk, error) {
	d := newDisk(env, image)
	upTo := image.changes
	if err := d.sleepForSync(); err != nil {
		return nil, fmt.Errorf("open disk: %w", err)
	}
	if !image.NoSync {
		for dir := range image.dirty {
			image.syncDir(byte(dir), upTo)
		}
	}
	return d, nil
}

// newDisk creates a new handle on the image and discards the temporary files of the previous handle.
func newDisk(env rt.Env, image *Image) *Disk {
	image.boots++
	image.recomputeUsed()
	return &Disk{
		env:    env,
		image:  image,
		boot:   image.boots,
		writes: rt.NewSemaphore(env, WritesMax),
		reads:  rt.NewSemaphore(env, ReadsMax),
	}
}

// Write stores a block as a real disk would, in virtual time: it writes and syncs a temporary file, renames
// it and syncs the directory. After a failed sync, all writes fail until the disk is reopened.
func (d *Disk) Write(ctx context.Context, h block.Hash, data []byte) error {
	if err := d.acquireSlot(ctx, d.writes); err != nil {
		return fmt.Errorf("write %s: %w", h, err)
	}
	defer d.writes.Release(1)
	if err := d.write(h, data); err != nil {
		return fmt.Errorf("write %s: %w", h, err)
	}
	d.env.Count("disk_bytes_total", float64(len(data)), "operation", "write")
	return nil
}

func (d *Disk) write(h block.Hash, data []byte) error {
	if d.writeErr != nil {
		return d.writeErr
	}
	if err := d.image.checkWritable(); err != nil {
		return cmp.Or(d.checkUsable(), err)
	}
	if err := d.waitWhile(&d.image.Frozen); err != nil {
		return err
	}
	if err := d.waitWhile(&d.image.Hung); err != nil {
		return err
	}
	size := allocatedBytes(len(data))
	// A real disk lends its reserve to a write that frees more than it takes.
	shrinks := len(d.image.Peek(h)) > len(data) && !d.image.defersErasure
	if size > d.image.freeBytes() && !shrinks {
		d.env.Sometimes("disk: full", true)
		return fmt.Errorf("%w: %d bytes in use of %d, %d more asked", block.ErrDiskFull, d.image.used,
			d.image.capacityBytes(), size)
	}
	d.image.used += size // space of the temporary file, which is then renamed
	n, err := d.writeTempFile(h, data)
	if err = cmp.Or(err, d.image.checkWritable()); err != nil {
		d.image.used -= size
		return err
	}
	d.image.setCachedInode(h, n)
	if cut := d.image.Interrupt; cut != nil {
		d.image.Interrupt = nil
		cut()
	}

	upTo := d.image.changes
	if err := d.sync(); err != nil {
		return err
	}
	if !d.image.NoSync {
		d.image.syncDir(h[0], upTo)
	}
	return nil
}

// writeTempFile writes data to a temporary file and syncs it, ready to be renamed.
func (d *Disk) writeTempFile(h block.Hash, data []byte) (*inode, error) {
	n := &inode{data: append(make([]byte, 0, len(data)), data...)}
	if err := d.simulateIO(len(data)); err != nil { // create and write
		return nil, err
	}
	r := d.env.Rand("disk")
	if d.image.MisdirectNext > 0 && d.image.misdirectPage(r, n) {
		d.image.MisdirectNext--
		d.env.Sometimes("disk: misdirected write", true)
		if d.image.OnChange != nil {
			d.image.OnChange(h) // the fault may be over by the time of the rename
		}
	}
	if err := d.sync(); err != nil {
		return nil, err
	}
	n.synced = !d.image.NoSync
	return n, d.simulateIO(0) // rename
}

// Read appends the content of block h to dst after the simulated seek and transfer time. It returns
// block.ErrNotFound for a missing file, and block.ErrDisk for a bad sector or dead disk.
func (d *Disk) Read(ctx context.Context, h block.Hash, dst []byte) ([]byte, error) {
	if err := d.acquireSlot(ctx, d.reads); err != nil {
		return dst, fmt.Errorf("read %s: %w", h, err)
	}
	defer d.reads.Release(1)
	if err := d.simulateIO(0); err != nil {
		return dst, fmt.Errorf("read %s: %w", h, err)
	}
	n := d.image.lookupInode(h)
	if n == nil {
		return dst, fmt.Errorf("read %s: %w", h, block.ErrNotFound)
	}
	data := n.data
	if err := d.simulateIO(len(data)); err != nil {
		return dst, fmt.Errorf("read %s: %w", h, err)
	}
	if n.badSector || d.image.FailsReads {
		d.env.Sometimes("disk: unreadable sector", true)
		return dst, fmt.Errorf("read %s: %w: unreadable sector", h, block.ErrReadFailed)
	}
	d.env.Count("disk_bytes_total", float64(len(data)), "operation", "read")
	return append(dst, data...), nil
}

// Remove deletes the file of block h, if it exists. It does not sync the directory, so a power cut may undo
// the removal.
func (d *Disk) Remove(ctx context.Context, h block.Hash) error {
	if err := d.acquireSlot(ctx, d.writes); err != nil {
		return fmt.Errorf("remove %s: %w", h, err)
	}
	defer d.writes.Release(1)
	if err := cmp.Or(d.waitWhile(&d.image.Frozen), d.simulateIO(0), d.image.checkWritable()); err != nil {
		return fmt.Errorf("remove %s: %w", h, err)
	}
	if d.image.lookupInode(h) != nil {
		d.image.setCachedInode(h, nil)
	}
	return nil
}

// List returns the hashes of a shard in ascending order, after one simulated seek unless the shard is empty.
func (d *Disk) List(ctx context.Context, shard byte) ([]block.Hash, error) {
	if err := d.acquireSlot(ctx, d.reads); err != nil {
		return nil, fmt.Errorf("list shard %02x: %w", shard, err)
	}
	defer d.reads.Release(1)
	files, err := d.image.FilesInShards(shard, shard), d.checkUsable()
	if len(files) > 0 {
		err = d.simulateIO(0)
	}
	if err != nil {
		return nil, fmt.Errorf("list shard %02x: %w", shard, err)
	}
	return files, nil
}

// Walk implements block.Disk like a disk with packs, whose order is unrelated to the hashes, and in which a file moves
// when it is rewritten. A page is the rest of one pack, and takes one simulated seek unless it is empty.
func (d *Disk) Walk(ctx context.Context, after block.Position) (page []block.Position, next block.Position, err error) {
	if err := d.acquireSlot(ctx, d.reads); err != nil {
		return nil, next, fmt.Errorf("walk: %w", err)
	}
	defer d.reads.Release(1)

	page, next = d.image.restOfPack(after)
	err = d.checkUsable()
	if len(page) > 0 {
		err = d.simulateIO(0)
	}
	if err != nil {
		return nil, next, fmt.Errorf("walk: %w", err)
	}
	return page, next, nil
}

// Usage returns the disk's capacity and free space in bytes. It takes no virtual time, unless the disk hangs.
func (d *Disk) Usage(ctx context.Context) (block.DiskUsage, error) {
	if err := ctx.Err(); err != nil {
		return block.DiskUsage{}, fmt.Errorf("usage: %w", err)
	}
	if err := cmp.Or(d.waitWhile(&d.image.Hung), d.checkUsable()); err != nil {
		return block.DiskUsage{}, fmt.Errorf("usage: %w", err)
	}
	total := d.image.capacityBytes()
	return block.DiskUsage{
		Total:    total,
		Free:     max(0, d.image.freeBytes()) / PageSize * PageSize,
		ReadOnly: d.image.checkWritable(),
	}, nil
}

func (i *Image) checkWritable() error {
	if i.ReadOnly {
		return block.ErrDiskReadOnly
	}
	return nil
}

// acquireSlot blocks until the concurrency limit admits another operation.
func (d *Disk) acquireSlot(ctx context.Context, slots *rt.Semaphore) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return slots.Acquire(ctx, 1)
}

// simulateIO sleeps for one seek plus the transfer of n bytes. Transfers are serialized; seeks overlap.
func (d *Disk) simulateIO(n int) error {
	t := d.image.Timing
	cost := time.Duration(0)
	if t.Seek != nil {
		cost = t.Seek(d.env.Rand("disk"))
	}
	if t.BytesPerSecond > 0 {
		now := d.env.Now()
		moving := time.Duration(int64(n) * int64(time.Second) / t.BytesPerSecond)
		d.busyUntil = max(d.busyUntil, now) + d.applySlowdown(moving)
		return d.sleepIO(d.applySlowdown(cost) + d.busyUntil - now)
	}
	return d.sleepIO(d.applySlowdown(cost))
}

// sync simulates one fsync of a Write, including an injected failure. The caller marks the data as durable.
func (d *Disk) sync() error {
	if d.image.NoSync {
		return d.checkUsable()
	}
	err := d.sleepForSync()
	if err == nil && d.image.failSync > 0 {
		if d.image.failSync--; d.image.failSync == 0 {
			err = fmt.Errorf("%w: sync failed", block.ErrDisk)
		}
	}
	if d.writeErr != nil {
		return d.writeErr // a sync of another Write has failed meanwhile
	}
	if err != nil {
		d.writeErr = fmt.Errorf("%w; the disk rejects all writes until the node is restarted", err)
		d.env.Sometimes("disk: failed sync", true)
	}
	return d.writeErr
}

func (d *Disk) sleepForSync() error {
	cost := time.Duration(0)
	if sync := d.image.Timing.Sync; sync != nil {
		cost = sync(d.env.Rand("disk"))
	}
	return d.sleepIO(d.applySlowdown(cost))
}

func (d *Disk) applySlowdown(t time.Duration) time.Duration {
	return t * time.Duration(max(1, d.image.Slow))
}

// sleepIO sleeps for t, and for at least a nanosecond. Like real disk I/O it cannot be cancelled; only the
// death of the node interrupts it.
func (d *Disk) sleepIO(t time.Duration) error {
	if err := d.checkUsable(); err != nil {
		return err
	}
	if err := d.env.Sleep(d.env.Background(), t); err != nil {
		return err
	}
	return cmp.Or(d.waitWhile(&d.image.Hung), d.checkUsable())
}

// waitWhile blocks while a fault is set. Only the death of the node interrupts it.
func (d *Disk) waitWhile(fault *bool) error {
	for *fault {
		d.env.Sometimes("disk: a call hung", true)
		if err := d.env.Sleep(d.env.Background(), HangInterval); err != nil {
			return err
		}
	}
	return nil
}

func (d *Disk) checkUsable() error {
	switch {
	case d.image.boots != d.boot:
		return fmt.Errorf("%w: reopened by a later incarnation of the node", block.ErrDisk)
	case d.image.Unmounted:
		return local.ErrDiskAbsent
	case d.image.Dead:
		d.env.Sometimes("disk: dead", true)
		return fmt.Errorf("%w: disk does not answer", block.ErrDisk)
	}
	return nil
}
