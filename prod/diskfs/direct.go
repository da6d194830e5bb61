package diskfs

import (
	"errors"
	"io"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"granary/core/block"
)

// directUnit is the alignment of memory and lengths that direct I/O needs, in bytes.
const directUnit = 4096

// direct calls transfer, a read or write of f, with direct I/O and the whole units of p. It moves nothing,
// and returns no error, if the memory of p is not aligned or the file system refuses.
func direct(f *os.File, p []byte, transfer func([]byte) (int, error)) (int, error) {
	if uintptr(unsafe.Pointer(unsafe.SliceData(p)))%directUnit != 0 || setDirect(f, true) != nil {
		return 0, nil
	}
	n, err := transfer(p[:len(p)/directUnit*directUnit])
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EINTR) {
		err = nil
	}
	return n, errors.Join(err, setDirect(f, false))
}

// writePlain writes the file of a block.
func (d *Disk) writePlain(f *os.File, h block.Hash, data []byte) (err error) {
	n := 0
	if !d.cache.admitWrite(h, len(data)) {
		n, err = direct(f, data, f.Write)
	}
	if err == nil {
		_, err = f.Write(data[n:])
	}
	return err
}

// readPlain fills p from the file of a block.
func (d *Disk) readPlain(f *os.File, h block.Hash, p []byte) (err error) {
	n := 0
	if !d.cache.admitRead(h, len(p)) {
		n, err = direct(f, p, func(units []byte) (int, error) {
			last := make([]byte, directUnit) // aligned, as Go allocates this size
			n, err := unix.Readv(int(f.Fd()), [][]byte{units, last})
			copy(p[len(units):], last)
			return min(max(n, 0), len(p)), err
		})
	}
	if err == nil {
		_, err = io.ReadFull(f, p[n:])
	}
	return err
}
