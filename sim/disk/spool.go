package disk

import (
	"fmt"
	"io"

	"granary/core/store/block"
	"granary/core/store/block/transfer"
)

// Spool creates an in-memory temporary file for transfer.SpoolFileFactory. Spool files consume neither time nor
// space, but cannot be created on a full, read-only or dead disk.
func (i *Image) Spool() (transfer.SpoolFile, error) {
	switch {
	case i.Dead:
		return nil, fmt.Errorf("%w: dead", block.ErrDisk)
	case i.ReadOnly:
		return nil, block.ErrDiskReadOnly
	case i.used+block.SizeMax > i.capacityBytes():
		return nil, fmt.Errorf("%w: spool file", block.ErrDiskFull)
	}
	return &spoolFile{}, nil
}

type spoolFile struct{ data []byte }

// WriteAt copies p to offset off, growing the file with zeros if necessary.
func (f *spoolFile) WriteAt(p []byte, off int64) (int, error) {
	if more := off + int64(len(p)) - int64(len(f.data)); more > 0 {
		f.data = append(f.data, make([]byte, more)...)
	}
	return copy(f.data[off:], p), nil
}

// ReadAt implements io.ReaderAt.
func (f *spoolFile) ReadAt(p []byte, off int64) (int, error) {
	n := copy(p, f.data[min(off, int64(len(f.data))):])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// Close does nothing, because the file exists only in memory.
func (f *spoolFile) Close() error { return nil }
