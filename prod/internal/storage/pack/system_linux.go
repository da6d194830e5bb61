package pack

import (
	"io"
	"os"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// IsSupported reports whether path is on ext4 or XFS, with blocks that are small enough for a hole to free a record.
func IsSupported(path string) bool {
	var stat unix.Statfs_t
	return unix.Statfs(path, &stat) == nil && stat.Bsize <= PageSize &&
		(stat.Type == unix.EXT4_SUPER_MAGIC || stat.Type == unix.XFS_SUPER_MAGIC)
}

// writeParts writes consecutive parts with one system call, so that a concurrent sync never finds a partial page.
func writeParts(f *os.File, offset int64, parts ...[]byte) error {
	for len(parts) > 0 {
		n, err := unix.Pwritev(int(f.Fd()), parts, offset)
		if err == unix.EINTR {
			continue
		} else if err == nil && n == 0 {
			err = io.ErrShortWrite
		}
		if err != nil {
			return &os.PathError{Op: "write", Path: f.Name(), Err: err}
		}

		offset += int64(n)
		for len(parts) > 0 && n >= len(parts[0]) {
			n, parts = n-len(parts[0]), parts[1:]
		}
		if n > 0 {
			parts[0] = parts[0][n:]
		}
	}
	return nil
}

func punchHole(f *os.File, offset, length int64) error {
	for {
		err := unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, offset, length)
		if err == nil {
			return nil
		} else if err != unix.EINTR {
			return &os.PathError{Op: "punch", Path: f.Name(), Err: err}
		}
	}
}

// findData returns the next range at or after an offset that is not known to be a hole, or size if there is none.
func findData(f *os.File, offset, size int64) (from, to int64) {
	from, err := unix.Seek(int(f.Fd()), offset, unix.SEEK_DATA)
	if err == unix.ENXIO {
		return size, size
	} else if err != nil {
		return offset, size
	}
	if to, err = unix.Seek(int(f.Fd()), from, unix.SEEK_HOLE); err != nil || to <= from {
		return from, size
	}
	return from, to
}

// The remaining functions only affect speed, so they ignore errors.

// preallocate reserves space for a range without changing the size of the file.
func preallocate(f *os.File, offset, length int64) {
	_ = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, offset, length)
}

// prefetch starts to read a range. The kernel limits each request to about the largest transfer of the device.
func prefetch(f *os.File, offset, length int64) {
	const requestMax = 1<<20 + 64<<10
	for end := offset + length; offset < end; offset += requestMax {
		_ = unix.Fadvise(int(f.Fd()), offset, min(requestMax, end-offset), unix.FADV_WILLNEED)
	}
}

// isByteCached reports whether one byte is in the page cache. It is much cheaper than isCached, but it may start to
// read the byte's page, which would move the arm of a hard disk.
func isByteCached(f *os.File, offset int64) bool {
	var b [1]byte
	n, err := unix.Preadv2(int(f.Fd()), [][]byte{b[:]}, offset, unix.RWF_NOWAIT)
	return n == 1 && err == nil
}

// isCached reports whether a range is in the page cache. The mapping is never accessed, so it cannot fault.
func isCached(f *os.File, offset, length int64) bool {
	pageSize := int64(os.Getpagesize())
	length += offset % pageSize
	mapping, err := unix.Mmap(int(f.Fd()), offset-offset%pageSize, int(length), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return false
	}
	defer unix.Munmap(mapping)
	resident := make([]byte, (length+pageSize-1)/pageSize)
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&mapping[0])), uintptr(length),
		uintptr(unsafe.Pointer(&resident[0])))
	return errno == 0 && !slices.ContainsFunc(resident, func(flags byte) bool { return flags&1 == 0 })
}

// errFileSystemCorrupt is the error of ext4 and XFS for a damaged inode.
const errFileSystemCorrupt = unix.EUCLEAN
