package diskfs

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"granary/core/store/block"
	"granary/core/store/block/transfer"
	"granary/prod/internal/system/durable"
)

// Spool implements transfer.SpoolFileFactory: it returns an unlinked temporary file that buffers a block during
// an upload. It fails unless the disk's reserve would stay free even if every open spool file grew to a full
// block. Open removes spool files left by a killed process.
func (d *Disk) Spool() (transfer.SpoolFile, error) {
	f, err := d.createUnlinked(d.spools.Add(1) * block.SizeMax)
	if err != nil {
		d.spools.Add(-1)
		d.quota.NoteError(err)
		return nil, err
	}
	return &spoolFile{f, d, time.Now()}, nil
}

// createUnlinked creates an unlinked temporary file, provided that the given number of bytes is free.
func (d *Disk) createUnlinked(free int64) (*os.File, error) {
	if err := errors.Join(d.failure.Get(), d.readOnly.Get(), d.checkFreeSpace(free)); err != nil {
		return nil, err
	}
	dir, err := d.openRoot()
	if err != nil {
		return nil, err
	}
	defer dir.Close()

	path := filepath.Join(d.opts.Root, "tmp", spoolPrefix+strconv.FormatUint(d.temps.Add(1), 10))
	f, err := dir.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, wrapDiskError(err)
	}
	if err := dir.Remove(path); err != nil {
		return nil, errors.Join(wrapDiskError(err), f.Close())
	}
	return f, nil
}

// spoolPrefix starts the name of a spool file.
const spoolPrefix = "spool."

// writebackInterval is how often writeback is started for a spool file that is still growing. Most spool
// files are closed sooner. Without it, the kernel would write back the files of all slow uploads at once and
// stall every other sync.
const writebackInterval = 5 * time.Second

// spoolFile is a temporary file whose errors wrap those of package block. It must be closed exactly once.
type spoolFile struct {
	*os.File
	disk    *Disk
	flushed time.Time // time of creation or of the last writeback
}

// Close closes the spool file and releases the free space that was set aside for it.
func (f *spoolFile) Close() error {
	defer f.disk.spools.Add(-1)
	return f.File.Close()
}

// WriteAt writes to the spool file. At most once per writebackInterval, it also starts writeback of the
// file's dirty pages.
func (f *spoolFile) WriteAt(p []byte, off int64) (int, error) {
	n, err := f.File.WriteAt(p, off)
	if err != nil {
		f.disk.quota.NoteError(err)
		return n, wrapDiskError(err)
	}
	if now := time.Now(); now.Sub(f.flushed) >= writebackInterval {
		f.flushed = now
		durable.BeginWriteback(f.File, 0, 0)
	}
	return n, nil
}
