package diskfs

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/prod/internal/storage/pack"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/failpoint"
)

const packsName = "packs"

func packDir(root string) string { return filepath.Join(root, packsName) }

// HasPacks reports whether root has a readable pack that is not empty, whatever the state of its other files.
func HasPacks(root string) bool {
	found, _ := pack.HasData(packDir(root))
	return found
}

// checkPacksWritable returns an error if a pack could not be created. The first one needs changes in the root.
func (d *Disk) checkPacksWritable() error {
	marker := filepath.Join(d.opts.Root, markerName)
	err := CheckWritable(packDir(d.opts.Root), marker)
	if !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if d.writesPacks() {
		return CheckWritable(d.opts.Root, marker)
	}
	return nil
}

// openPacks loads the packs of a disk whose DISK file has been verified.
func (d *Disk) openPacks(dir durable.Dir) (err error) {
	d.suitsPacks = d.opts.packSizeMax > 0 || pack.IsSupported(d.opts.Root)
	if failpoint.Pass("diskfs/no-packs") != nil { // lets the crash tests cover block files on ext4 and XFS
		d.suitsPacks = false
	}
	d.recordSlots = make(chan struct{}, recordBuffersMax)
	isHardDisk := d.isHardDisk()
	if isHardDisk {
		// Most of these reads wait for their turn, and a small one must not have to wait for a slot as well.
		d.reads = make(chan struct{}, 4*ReadsMax)
	}
	d.packs, err = pack.Open(dir, pack.Options{
		Dir:            packDir(d.opts.Root),
		NoSync:         d.opts.NoSync,
		ReadOnly:       d.opts.ReadOnly,
		HardDisk:       isHardDisk,
		SizeMax:        d.opts.packSizeMax,
		IsHeld:         d.opts.IsHeld,
		RunSync:        d.runSync,
		Warn:           d.env.Warn,
		HasRoom:        func(size int64) bool { return d.checkFreeSpace(size) == nil },
		HolesKeepSpace: !d.suitsPacks,
		OnDamage:       d.opts.OnDamage,
		OnProgress:     d.opts.OnProgress,
		Cache:          &d.cache,
		Always:         d.env.Always,
	})
	if err != nil {
		return wrapDiskError(err)
	}
	return nil
}

// isHardDisk reports whether the disk has a single arm. The kernel also calls most virtual disks rotational, so the
// disk must confirm that by never completing a sync within 5 ms. A revolution takes 8 ms at 7,200 rpm.
func (d *Disk) isHardDisk() bool {
	if d.opts.NoSync || d.readOnly.Get() != nil || !d.device.isOneRotationalDrive() {
		return false
	}
	slow, _ := durable.IsSyncSlow(filepath.Join(d.opts.Root, "tmp", spoolPrefix+"0"), 16, 5*time.Millisecond)
	return slow
}

// runSync performs a sync that must not be retried (rule 4).
func (d *Disk) runSync(sync func() error) error {
	if err := d.failure.Get(); err != nil {
		return err
	}
	if err := d.syncAndRecordLatency(sync); err != nil {
		return d.markFailed(err)
	}
	return nil
}

// belongsInPack reports whether a block is to be written as a record. That includes every block that has one, on any
// file system, because a record hides a block file (rule 9).
func (d *Disk) belongsInPack(h block.Hash) bool {
	return d.writesPacks() || d.packs.MayRecover(h)
}

// hasHeldRecordOf reports whether a recovery hold is active, and a block's record already has the given data. A node
// that has lost its metadata writes all of its blocks again, and new records would double their space during the hold.
// At other times no write is skipped, because its speed would tell a client that somebody else has stored the content.
func (d *Disk) hasHeldRecordOf(dir durable.Dir, h block.Hash, data []byte) bool {
	if d.opts.IsHeld == nil || !d.opts.IsHeld() {
		return false
	}
	return d.packs.HasContent(dir, h, func(content io.Reader, size int64) bool {
		return size == int64(d.storedSize(len(data))) && d.decodesTo(h, content, data)
	})
}

func (d *Disk) writesPacks() bool { return d.suitsPacks && d.opts.UsePacks }

// writeRecords appends blocks to a pack, and returns an error or nil for each.
func (d *Disk) writeRecords(dir durable.Dir, files []local.File) []error {
	if err := d.raiseFormat(dir, formatPacks); err != nil {
		return slices.Repeat([]error{err}, len(files))
	}
	hashes, mayHideFile := make([]block.Hash, len(files)), make([]bool, len(files))
	for i, f := range files {
		// Looking for a block file would cost every write a seek in a large directory. But a caller who replaces a
		// block says so, or has just read it. A file that is missed here only takes space until its block is removed.
		hashes[i], mayHideFile[i] = f.Hash, (f.IsRewrite && !d.packs.MayHave(f.Hash)) || d.recentFiles.contains(f.Hash)
	}
	errs := d.packs.WriteAll(dir, hashes, func(i int) ([]byte, func()) {
		return d.encodeRecord(files[i].Hash, files[i].Data)
	})

	for i, h := range hashes {
		if errs[i] != nil {
			errs[i] = cmp.Or(d.failure.Get(), d.noteRefusal(wrapDiskError(errs[i]), nil))
			continue
		}
		if mayHideFile[i] {
			_ = d.removeHiddenFile(dir, h)
		}
		errs[i] = d.failure.Get()
	}
	return errs
}

// removeHiddenFile durably removes the file of a block that has a record, so that it cannot outlast that record.
func (d *Disk) removeHiddenFile(dir durable.Dir, h block.Hash) error {
	if _, err := dir.Stat(d.blockPath(h)); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err := removeFile(dir, d.blockPath(h)); err != nil {
		return err
	}
	if d.opts.NoSync {
		return nil
	}
	return d.syncBlockDir(dir, h)
}

// recentHashes remembers most of the last few thousand hashes that were added. It is safe for concurrent use.
type recentHashes [4096]atomic.Uint64

func (r *recentHashes) find(h block.Hash) (slot *atomic.Uint64, value uint64) {
	return &r[int(binary.NativeEndian.Uint16(h[:]))%len(r)], binary.NativeEndian.Uint64(h[len(h)-8:]) | 1
}

func (r *recentHashes) add(h block.Hash) {
	slot, value := r.find(h)
	slot.Store(value)
}

func (r *recentHashes) contains(h block.Hash) bool {
	slot, value := r.find(h)
	return slot.Load() == value
}

// hasFormat reports whether the DISK file durably has the given format, or a later one.
func (d *Disk) hasFormat(format diskFormat) bool { return diskFormat(d.format.Load()) >= format }

// raiseFormat locks the versions that cannot read the next block out of the disk (rule 10). format is that which the
// block needs apart from its cipher. raiseFormat ignores Options.NoSync.
func (d *Disk) raiseFormat(dir durable.Dir, format diskFormat) error {
	if d.wantsChaCha() {
		format = formatChaCha
	}
	d.markerMu.Lock()
	defer d.markerMu.Unlock()
	if d.hasFormat(format) {
		return nil
	}
	path, temp := filepath.Join(d.opts.Root, markerName), filepath.Join(d.opts.Root, "tmp", markerName)
	raw, err := dir.ReadFile(path)
	if err != nil {
		return wrapDiskError(err)
	}
	m, err := parseMarker(string(raw))
	if err = cmp.Or(err, d.verifyMarker(m)); err != nil {
		return wrapDiskError(err)
	}

	m.format = max(m.format, format)
	if err := d.writeTemp(dir, temp, strings.NewReader(m.encode()), true); err != nil {
		return d.noteRefusal(err, dir.Remove(temp))
	}
	if err := renameFile(dir, temp, path); err != nil {
		return d.noteRefusal(wrapDiskError(err), dir.Remove(temp))
	}
	if err := d.runSync(func() error { return syncDir(dir, d.opts.Root) }); err != nil {
		return err
	}
	d.format.Store(int32(m.format))
	return nil
}

// readBlock appends a block's data to dst, from its record or else from its file.
func (d *Disk) readBlock(ctx context.Context, h block.Hash, dst []byte) ([]byte, error) {
	got, err := d.readRecord(ctx, h, dst)
	if !errors.Is(err, block.ErrNotFound) {
		return got, err
	}
	got, err = d.readBlockFile(h, dst)
	if !errors.Is(err, os.ErrNotExist) {
		d.recentFiles.add(h)
		return got, err
	}

	// A record may have replaced the file between the two attempts.
	if again, againErr := d.readRecord(ctx, h, dst); !errors.Is(againErr, block.ErrNotFound) {
		return again, againErr
	}
	return dst, err
}

// qualifyAbsence turns block.ErrNotFound into local.ErrUnsearched while a pack could not be scanned. A disk error would
// take the disk offline, although it serves its other blocks. A quarantined record yields local.ErrIncomplete.
func (d *Disk) qualifyAbsence(h block.Hash, err error) error {
	if !errors.Is(err, block.ErrNotFound) {
		return err
	}
	if cause := d.packs.ScanError(byPath); cause != nil {
		return fmt.Errorf("%w: %w", local.ErrUnsearched, cause)
	}
	if d.packs.IsQuarantined(h) {
		return local.ErrIncomplete
	}
	return err
}

func (d *Disk) readRecord(ctx context.Context, h block.Hash, dst []byte) (got []byte, err error) {
	err = d.packs.Read(ctx, byPath, h, func(content io.Reader, size int64) (err error) {
		got, err = d.decodeBlock(h, content, size, dst)
		return err
	})
	return got, err
}

// Maintain erases the records whose erasure was deferred, deletes empty packs and saves their index. It should be
// called every few seconds. It does nothing on a disk that is read-only or has failed, and does not access an idle
// drive, except to find out whether a quota is still reached.
func (d *Disk) Maintain(ctx context.Context) error {
	return d.MaintainWith(ctx, func(round func() error) error { return round() })
}

// MaintainWith is like Maintain, but lets run perform the work in rounds of a few seconds. If run fails, it may leave
// its round running.
func (d *Disk) MaintainWith(ctx context.Context, run func(round func() error) error) error {
	scanErr := d.changePacksInSlot(ctx, d.packs.RetryScans) // this may rightly take hours
	more := true
	round := func(dir durable.Dir) (err error) {
		more, err = d.packs.Maintain(ctx, dir)
		if d.quota != d.opts.MetadataQuota && d.quota.IsProbeDue() {
			_, probeErr := d.quota.Probe(resumeBytes)
			err = errors.Join(err, probeErr)
		}
		return err
	}
	var err error
	for err == nil && more {
		more = false
		err = run(func() error { return d.changePacksInSlot(ctx, round) })
	}
	if err = cmp.Or(scanErr, err); err != nil {
		return fmt.Errorf("maintain the packs of %s: %w", d.opts.Root, err)
	}
	return nil
}

// NeedsMaintenance reports whether Maintain or Compact may have work to do. It needs no I/O.
func (d *Disk) NeedsMaintenance() bool {
	return d.packs.NeedsMaintenance() || d.packs.NeedsCompaction() || d.CompactionPause() != Pause{} ||
		d.quota.IsReached()
}

// changePacksInSlot is like changePacks, but makes Close wait.
func (d *Disk) changePacksInSlot(ctx context.Context, change func(durable.Dir) error) error {
	if err := d.acquireSlot(ctx, d.writes); err != nil {
		return err
	}
	defer func() { <-d.writes }()
	return d.changePacks(change)
}

// changePacks calls change with the disk's directory, unless the disk rejects changes.
func (d *Disk) changePacks(change func(durable.Dir) error) error {
	if d.failure.Get() != nil || d.readOnly.Get() != nil {
		return nil
	}
	dir, err := d.openRoot()
	if err != nil {
		return err
	}
	defer dir.Close()
	return change(dir)
}

// LinkedGarbage returns the size of the removed blocks that cannot be erased because their packs have other hard links.
func (d *Disk) LinkedGarbage() int64 { return d.packs.LinkedGarbage() }

// LocateBlocks returns the places of the block files and then of the records on the disk in root, as pack.Locate
// does. It is meant for tests that inspect or damage blocks.
func LocateBlocks(root string) (all []pack.Location, err error) {
	names, _ := fs.Glob(os.DirFS(root), "blocks/*/*") // the pattern is valid
	for _, name := range names {
		path := filepath.Join(root, name)
		h, isBlock := parseBlockFileName(filepath.Base(path))
		if info, err := os.Stat(path); err == nil && isBlock {
			all = append(all, pack.Location{Hash: h, Path: path, Size: info.Size()})
		}
	}
	records, err := pack.Locate(packDir(root))
	return append(all, records...), err
}

// TakeLoss reports whether a pack has been found deleted or truncated since the last call. It needs no I/O.
func (d *Disk) TakeLoss() bool { return d.packs.TakeLoss() }

// PackScanError returns an error that names a pack which could not be scanned completely, or nil if there is none.
func (d *Disk) PackScanError() error { return d.packs.ScanError(byPath) }
