package diskfs

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"granary/core/store/block"
)

// Spool implements block.Spool. Spool files leave the reserve free, even if all open ones grow to a whole
// block. Open removes those that a killed process left.
func (d *Disk) Spool() (block.SpoolFile, error) {
	f, err := d.unnamed(d.spools.Add(1) * block.SizeMax)
	if err != nil {
		d.spools.Add(-1)
		return nil, err
	}
	return &spoolFile{f, d, time.Now()}, nil
}

// unnamed creates an unlinked file, if so many bytes are free.
func (d *Disk) unnamed(free int64) (*os.File, error) {
	if err := errors.Join(d.refusal(), d.room(free)); err != nil {
		return nil, err
	}
	path := filepath.Join(d.opts.Root, "tmp", "spool."+strconv.FormatUint(d.temps.Add(1), 10))
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, kind(err)
	}
	if err := os.Remove(path); err != nil {
		return nil, errors.Join(kind(err), f.Close())
	}
	return f, nil
}

// flushEvery is how often a spool file that still grows is handed to the disk. Most end before that. The
// kernel would write those of all slow uploads at once, and each sync of others would wait for them.
const flushEvery = 5 * time.Second

// spoolFile is a file whose errors have the kinds of package block. It is closed once.
type spoolFile struct {
	*os.File
	disk    *Disk
	flushed time.Time // when it was made, or last handed to the disk
}

// Close implements io.Closer.
func (f *spoolFile) Close() error {
	defer f.disk.spools.Add(-1)
	return f.File.Close()
}

// WriteAt implements io.WriterAt.
func (f *spoolFile) WriteAt(p []byte, off int64) (int, error) {
	n, err := f.File.WriteAt(p, off)
	if err != nil {
		return n, kind(err)
	}
	if now := time.Now(); now.Sub(f.flushed) >= flushEvery {
		f.flushed = now
		beginWriteback(f.File)
	}
	return n, nil
}
