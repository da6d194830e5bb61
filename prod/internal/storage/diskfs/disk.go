package diskfs

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"granary/core/lib/aead"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/prod/internal/storage/pack"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/encryption"
)

// Per-disk limits.
const (
	WritesMax = 64        // concurrent Writes and Removes, each of which may block a thread; further calls wait
	ReadsMax  = 64        // concurrent Read, List and Usage calls, or four times as many on a hard disk
	FileMax   = 256 << 20 // size of a block, in bytes
)

// The default reserve is 1 % of the file system, within these bounds.
const (
	ReserveMin = 256 << 20
	ReserveMax = 4 << 30
)

// blockDirs is the number of block directories, one for each value of a hash's first byte.
const blockDirs = 256

// Options configures a Disk.
type Options struct {
	// Root is the disk's directory, which must lie on a single file system. It is created if ID is zero.
	Root string
	// ID is the identity of the disk that Root must contain. The zero ID accepts any disk, and creates a new
	// disk in a missing or empty directory.
	ID ID
	// MustExist keeps Open from creating Root, whose absence may mean that its disk is not mounted.
	MustExist bool
	// Reserve is the free space that Write leaves unused, in bytes. Zero selects the default, 1 % of the file
	// system but at least 256 MiB and at most 4 GiB. A negative value disables the reserve.
	Reserve int64
	// NoSync skips the syncs of blocks. A power failure can then lose or tear acknowledged writes.
	NoSync bool
	// ReadOnly opens an existing disk without creating, removing or syncing any block file, so the data that
	// it reads may not be durable. Write and Remove fail.
	ReadOnly bool
	// Encryption, if not nil, encrypts the content of blocks, but not their hashes. A disk must always be
	// opened with the key that it was created with.
	Encryption *encryption.Key
	// ChooseCipher, if not nil, returns the cipher for the next block of an encrypted disk. The default is AES-GCM. A
	// disk may have blocks of both ciphers, and reading needs no setting.
	ChooseCipher func() aead.Cipher
	// WrappedKey, if not nil, is Encryption wrapped with the current master key. Open stores it in the DISK file,
	// so that the master key alone suffices to read the disk. See Disk.WrappedKeyError.
	WrappedKey []byte
	// Failed, if not nil, is called once with the cause when a failed sync makes the disk reject writes. It
	// must not wait for operations on the disk. The disk must then be opened anew (rule 4). The cause is
	// local.ErrDiskAbsent if the drive is gone.
	Failed func(error)
	// UsePacks writes blocks to packs. It has no effect on a file system that does not suit them.
	UsePacks bool
	// IsHeld, if not nil, keeps the records of removed and replaced blocks from being erased while it returns true.
	IsHeld func() bool
	// IsMemoryScarce, if not nil, keeps all but the most recently used blocks out of the page cache while it returns
	// true. It is called for each read and write.
	IsMemoryScarce func() bool
	// OnDamage, if not nil, is called for each block that Compact finds damaged. It must not block.
	OnDamage func(block.Hash)
	// Evict selects the files that Open removes from the page cache.
	Evict Eviction
	// OnProgress, if not nil, is called after each successful step of evicting files, of syncing the directories,
	// and of loading or scanning packs. It must not block, and must be safe for concurrent use.
	OnProgress func()
	// MetadataQuota, if not nil, is the quota of the data directory. A disk on the same file system shares it, and
	// leaves the probes to its owner.
	MetadataQuota *Quota

	packSizeMax int64 // lets tests use tiny packs, on any file system
}

// Disk is a block.Disk on a file system.
type Disk struct {
	env      rt.Env
	opts     Options
	id       ID
	root     dirIdentity
	device   blockDevice
	mount    string
	quota    *Quota
	key      *encryption.Key // encrypts blocks; nil if encryption is disabled
	lock     *os.File        // nil while a read-only disk has no usable lock file
	writes   chan struct{}
	reads    chan struct{}
	temps    atomic.Uint64
	spools   atomic.Int64 // number of open spool files
	syncs    [blockDirs]durable.Coalescer
	failure  durable.AtomicError // set by the first failed sync
	closed   atomic.Bool
	failOnce sync.Once

	readOnly durable.AtomicError // why the disk rejects changes; see readonly.go
	resuming sync.Mutex          // held during an attempt to clear readOnly

	denied atomic.Pointer[block.Hash] // the last block whose file could not be read for lack of permission

	wrappedKeyErr error
	fileSystem    FileSystem

	packs       *pack.Store
	cache       pack.CacheLimiter
	written     atomic.Int64 // bytes of blocks
	compaction  compactionBudget
	suitsPacks  bool
	recordSlots chan struct{} // see recordBuffersMax
	recentFiles recentHashes  // the blocks that were last read from block files
	markerMu    sync.Mutex    // serializes changes of the format
	format      atomic.Int32  // the diskFormat that the DISK file durably has
}

var _ block.Disk = (*Disk)(nil)

// ID returns the disk's identity, for Options.ID in a later Open.
func (d *Disk) ID() ID { return d.id }

// Close rejects new calls, waits for those in progress, and unlocks the directory. It is idempotent.
func (d *Disk) Close() error {
	if d.closed.Swap(true) {
		return nil
	}
	for _, slots := range []chan struct{}{d.writes, d.reads} {
		for range cap(slots) {
			slots <- struct{}{}
		}
		for range cap(slots) {
			<-slots
		}
	}
	_ = d.changePacks(d.packs.Close) // a failure only makes the next Open scan the packs
	return closeFile(d.lock)
}

// acquireSlot waits for a slot of a concurrency limit. The caller releases it by receiving from slots.
func (d *Disk) acquireSlot(ctx context.Context, slots chan struct{}) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	select {
	case slots <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	if d.closed.Load() {
		<-slots
		return fmt.Errorf("%w: closed", block.ErrDisk)
	}
	return nil
}

func (d *Disk) blockDir(h block.Hash) string {
	return filepath.Join(d.opts.Root, "blocks", hex.EncodeToString(h[:1]))
}

func (d *Disk) blockPath(h block.Hash) string { return filepath.Join(d.blockDir(h), h.String()) }

// writeBlockFile stores a block in a file of its own.
func (d *Disk) writeBlockFile(dir durable.Dir, h block.Hash, data []byte) error {
	if err := d.raiseFormat(dir, formatBlockFiles); err != nil {
		return err
	}

	// If a temporary file cannot be removed, the next Open removes it.
	temp := filepath.Join(d.opts.Root, "tmp", h.String()+"."+strconv.FormatUint(d.temps.Add(1), 10))
	if err := d.writeTemp(dir, temp, d.encodeBlock(h, data), !d.opts.NoSync); err != nil {
		return d.noteRefusal(err, dir.Remove(temp))
	}
	if err := renameFile(dir, temp, d.blockPath(h)); err != nil {
		return d.noteRefusal(wrapDiskError(err), dir.Remove(temp))
	}
	d.cache.NoteUse(dir, d.blockPath(h), 0, int64(d.storedSize(len(data))))
	if d.opts.NoSync {
		return nil
	}

	return cmp.Or(d.syncBlockDir(dir, h), d.failure.Get())
}

// syncBlockDir syncs the directory of a block's file. A failure is recorded before the next sync of that directory can
// start and falsely succeed (rule 4).
func (d *Disk) syncBlockDir(dir durable.Dir, h block.Hash) error {
	return d.syncs[h[0]].Run(func() error {
		return d.runSync(func() error { return syncDir(dir, d.blockDir(h)) })
	})
}

// replacesLargerBlock reports whether writing size bytes of a block frees more than that, and so may use the reserve.
func (d *Disk) replacesLargerBlock(dir durable.Dir, h block.Hash, size int) bool {
	stored := int64(d.storedSize(size))
	if d.packs.ErasableSize(dir, h) > stored {
		return true
	}
	info, err := os.Stat(d.blockPath(h))
	if err != nil || info.Size() <= stored {
		return false
	}
	d.recentFiles.add(h) // so that a record removes the file
	return true
}

// writeTemp writes a temporary file, and syncs it if sync is set.
func (d *Disk) writeTemp(dir durable.Dir, temp string, content io.WriterTo, sync bool) error {
	f, err := createFile(dir, temp)
	if err != nil {
		return errors.Join(wrapDiskError(err), closeFile(f))
	}
	if err := writeFile(f, content); err != nil {
		return errors.Join(wrapDiskError(err), closeFile(f))
	}

	if sync {
		if err := d.syncAndRecordLatency(func() error { return syncFile(f) }); err != nil {
			_ = f.Close()
			if durable.IsOutOfSpace(err) {
				return wrapDiskError(err)
			}
			return d.markFailed(err)
		}
	}

	if err := f.Close(); err != nil {
		return wrapDiskError(err)
	}
	return nil
}

func closeFile(f *os.File) error {
	if f == nil {
		return nil
	}
	return f.Close()
}

func (d *Disk) syncAndRecordLatency(sync func() error) error {
	began := d.env.Now()
	err := sync()
	d.env.Observe("disk_sync_seconds", float64(d.env.Now()-began)/float64(time.Second))
	return err
}

// markFailed makes the disk reject all further writes, and returns the resulting error.
func (d *Disk) markFailed(cause error) error {
	err := fmt.Errorf("%w: sync failed: %w; writes to %s are disabled until a restart: check the disk",
		block.ErrDisk, cause, d.opts.Root)
	d.failure.CompareAndSwap(nil, &err)
	d.failOnce.Do(func() {
		d.env.Count("disk_failed_syncs_total", 1)
		d.env.Error("disk sync failed", "root", d.opts.Root, "disk", d.id.String(), "cause", cause.Error())
		if d.opts.Failed != nil {
			d.opts.Failed(d.explainIOError(err))
		}
	})
	return err
}

// FailureCause returns the error that made the disk reject writes, or nil if it is healthy.
func (d *Disk) FailureCause() error { return d.failure.Get() }

// checkFreeSpace returns block.ErrDiskFull if a new file of n bytes would use the reserve.
func (d *Disk) checkFreeSpace(n int64) error {
	_, free, err := d.usableSpace()
	if err != nil {
		return wrapDiskError(err)
	}
	if free < n || free == 0 {
		return fmt.Errorf("%w: %d bytes are free outside the reserve, but %d are needed: free up space on %s or "+
			"add a disk", block.ErrDiskFull, free, n, d.opts.Root)
	}
	return d.CheckInodes()
}

// usableSpace returns the size of the disk's file system and its free space outside the reserve.
func (d *Disk) usableSpace() (total, free int64, err error) {
	s, err := d.quota.MeasureSpace(d.opts.Root, d.opts.Reserve)
	return s.Total, max(0, s.Spare()), err
}

// UsableSpace returns the size of the file system that contains path, and its free space outside the reserve,
// in bytes. reserve has the same meaning as Options.Reserve. It ignores any Quota.
func UsableSpace(path string, reserve int64) (total, free int64, err error) {
	s, err := (*Quota)(nil).MeasureSpace(path, reserve)
	return s.Total, max(0, s.Spare()), err
}

// DefaultReserve returns the default reserve for a file system of total bytes.
func DefaultReserve(total int64) int64 { return min(max(total/100, ReserveMin), ReserveMax) }

// Read implements block.Disk.
func (d *Disk) Read(ctx context.Context, h block.Hash, dst []byte) ([]byte, error) {
	if err := d.acquireSlot(ctx, d.reads); err != nil {
		return dst, fmt.Errorf("read block %s: %w", h, err)
	}
	defer func() { <-d.reads }()
	got, err := d.readBlock(ctx, h, dst)
	if err != nil && err == ctx.Err() {
		return dst, fmt.Errorf("read block %s: %w", h, err)
	}
	if errors.Is(err, os.ErrPermission) {
		d.denied.Store(new(h))
	}
	if err != nil {
		return dst, fmt.Errorf("read block %s: %w", h, d.qualifyAbsence(h, d.classifyReadError(err)))
	}
	d.env.Count("disk_bytes_total", float64(len(got)-len(dst)), "operation", "read")
	return got, nil
}

// CheckReadPermission returns an error while the last file that Read was not allowed to open is still in that
// state, as it is after root has copied it back. To the block store, such a file merely looks corrupt.
func (d *Disk) CheckReadPermission() error {
	h := d.denied.Load()
	if err := d.packs.CheckReadPermission(byPath, h); err != nil || h == nil {
		return err
	}
	f, err := byPath.Open(d.blockPath(*h))
	if errors.Is(err, os.ErrPermission) {
		return err
	}
	_ = closeFile(f) // nothing was written
	d.denied.CompareAndSwap(h, nil)
	return nil
}

// classifyReadError classifies an error from reading a block. A missing file means block.ErrNotFound only if the disk
// is still mounted.
func (d *Disk) classifyReadError(err error) error {
	if durable.IsReadError(err) {
		d.env.Count("disk_read_errors_total", 1, "data", "blocks")
		return d.explainIOError(fmt.Errorf("%w: %w", block.ErrReadFailed, err))
	}
	if !errors.Is(err, os.ErrNotExist) {
		return d.explainIOError(wrapDiskError(err))
	}
	if _, statErr := os.Lstat(filepath.Join(d.opts.Root, markerName)); statErr != nil {
		return d.absenceError(statErr)
	}
	return cmp.Or(d.checkSameRoot(byPath), block.ErrNotFound)
}

// Remove implements block.Disk.
func (d *Disk) Remove(ctx context.Context, h block.Hash) error {
	if err := d.acquireSlot(ctx, d.writes); err != nil {
		return fmt.Errorf("remove block %s: %w", h, err)
	}
	defer func() { <-d.writes }()
	if err := d.readOnly.Get(); err != nil {
		return fmt.Errorf("remove block %s: %w", h, err)
	}
	dir, err := d.openRoot()
	if err != nil {
		return fmt.Errorf("remove block %s: %w", h, err)
	}
	defer dir.Close()
	if err := d.removeBlock(dir, h); err != nil {
		return fmt.Errorf("remove block %s: %w", h, d.noteRefusal(wrapDiskError(err), nil))
	}
	return nil
}

func (d *Disk) removeBlock(dir durable.Dir, h block.Hash) error {
	if !d.packs.MayHave(h) && !d.packs.IsQuarantined(h) {
		return removeFile(dir, d.blockPath(h))
	}
	if err := d.removeHiddenFile(dir, h); err != nil {
		return err
	}
	return d.packs.Remove(dir, h)
}

// List implements block.Disk.
func (d *Disk) List(ctx context.Context, shard byte) ([]block.Hash, error) {
	if err := d.acquireSlot(ctx, d.reads); err != nil {
		return nil, fmt.Errorf("list blocks: %w", err)
	}
	defer func() { <-d.reads }()
	records := d.packs.List(byPath, shard)
	unsearched := d.packs.CheckListing(byPath, shard, records)
	if unsearched != nil {
		unsearched = fmt.Errorf("list blocks: %w: %w", local.ErrUnsearched, unsearched)
	}
	files, err := d.listFiles(shard)
	if err != nil {
		return nil, err
	}
	found := append(files, records...)
	slices.SortFunc(found, block.Hash.Compare)
	return slices.Compact(found), unsearched
}

// OmitStored implements local.Searcher. Unlike List, it does not read the index of the packs.
func (d *Disk) OmitStored(ctx context.Context, shard byte, hashes []block.Hash) ([]block.Hash, error) {
	if err := d.acquireSlot(ctx, d.reads); err != nil {
		return hashes, fmt.Errorf("list blocks: %w", err)
	}
	defer func() { <-d.reads }()
	rest := d.packs.OmitStored(byPath, shard, hashes)
	if len(rest) == 0 {
		return nil, nil // reading the directory would take a hard disk's head away from the packs
	}
	files, err := d.listFiles(shard)
	return local.OmitListed(rest, files), err
}

// listFiles returns the block files of a shard. It fails if the disk is no longer present.
func (d *Disk) listFiles(shard byte) ([]block.Hash, error) {
	found, err := listBlockDir(d.blockDir(block.Hash{shard}), shard)
	if err != nil {
		if err = d.classifyReadError(err); !errors.Is(err, block.ErrNotFound) { // a deleted directory has no blocks
			return nil, fmt.Errorf("list blocks: %w", err)
		}
	}
	if err := d.checkSameRoot(byPath); err != nil {
		return nil, fmt.Errorf("list blocks: %w", err)
	}
	return found, nil
}

// listBlockDir returns the sorted hashes in one block directory. It ignores files that are not blocks.
func listBlockDir(path string, shard byte) ([]block.Hash, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	var found []block.Hash
	for {
		names, err := f.Readdirnames(1024) // a name takes more memory than its hash
		if err == io.EOF {
			break
		} else if err != nil {
			return nil, err
		}
		for _, name := range names {
			if h, ok := parseBlockFileName(name); ok && h[0] == shard {
				found = append(found, h)
			}
		}
	}
	slices.SortFunc(found, block.Hash.Compare)
	return found, nil
}

// parseBlockFileName parses the name of a block file.
func parseBlockFileName(name string) (h block.Hash, ok bool) {
	if len(name) != 2*len(h) {
		return h, false
	}
	_, err := hex.Decode(h[:], []byte(name))
	return h, err == nil && h.String() == name // lowercase only
}

// Usage implements block.Disk. A disk that is out of inodes has no free space. Usage does not access the drive, except
// to resume writing to a disk that was read-only.
func (d *Disk) Usage(ctx context.Context) (block.DiskUsage, error) {
	if err := d.acquireSlot(ctx, d.reads); err != nil {
		return block.DiskUsage{}, fmt.Errorf("disk usage: %w", err)
	}
	defer func() { <-d.reads }()
	if err := d.checkSameRoot(byPath); err != nil {
		return block.DiskUsage{}, fmt.Errorf("disk usage: %w", err)
	}
	total, free, spaceErr := d.usableSpace()
	stats, statErr := statFileSystem(d.opts.Root)
	if err := cmp.Or(spaceErr, statErr); err != nil {
		return block.DiskUsage{}, fmt.Errorf("disk usage: %w", wrapDiskError(err))
	}
	if d.CheckInodes() != nil {
		free = 0
	}

	// Bfree includes the blocks that the file system keeps for root, which are 5 % of an ext4 disk.
	reserved := max(0, int64(stats.Bfree)*blockUnit(stats)-free)
	return block.DiskUsage{Total: total, Free: free, Reserved: reserved, ReadOnly: d.refreshReadOnly()}, nil
}
