package durable

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

func syncfs(f *os.File) error { return os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd()))) }

func fdatasync(f *os.File) error {
	conn, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = conn.Control(func(fd uintptr) {
		failed = IgnoreEINTR(func() error { return syscall.Fdatasync(int(fd)) })
	})
	if failed != nil {
		failed = &os.PathError{Op: "fdatasync", Path: f.Name(), Err: failed}
	}
	return errors.Join(err, failed)
}

// zfsMagic is the file system type that statfs reports for ZFS.
const zfsMagic = 0x2fc12fc1

// allocate reserves size bytes at an offset of a file without writing them.
//
// Errors: errors.ErrUnsupported if the file system cannot do that.
func allocate(f *os.File, offset, size int64) error {
	var fs syscall.Statfs_t
	if err := syscall.Fstatfs(int(f.Fd()), &fs); err != nil || fs.Type == zfsMagic {
		return errors.ErrUnsupported // fallocate on ZFS succeeds without reserving space
	}
	err := IgnoreEINTR(func() error { return syscall.Fallocate(int(f.Fd()), 0, offset, size) })
	return os.NewSyscallError("fallocate", err)
}

// systemReadErrors extends readErrors. Direct reads and XFS pass on the block layer's errors for a bad medium, link or
// target and for a failed integrity check. EUCLEAN is an inconsistency in the file system's own structures.
var systemReadErrors = []syscall.Errno{
	syscall.ENODATA, syscall.ENOLINK, syscall.EREMOTEIO, syscall.EILSEQ, syscall.EUCLEAN,
}

// evict writes the dirty pages of a file, and then drops all of its pages. Unlike a sync, it does not flush the drive's
// cache, which would cost a hard disk milliseconds for each of thousands of files.
func evict(f *os.File) error {
	// An error here concerns data that was never synced. Its pages are now clean and get dropped, or are still dirty
	// and are covered by the next sync.
	_ = unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)

	err := unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return &os.PathError{Op: "fadvise", Path: f.Name(), Err: err}
	}
	return nil
}

// ReadSinglePages prepares f for reading around a bad sector. Linux reads ahead, and caches a file in units of up to
// several megabytes, all of which one bad sector makes unreadable. Afterwards, a small read requests only its own
// pages.
func ReadSinglePages(f *os.File) {
	_ = evict(f) // after a failure, the reads merely recover less
	_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_RANDOM)
}

// BeginWriteback starts to write a range of a file, or the rest of it if length is 0. It promises no durability, and
// ignores errors, which only postpone the write.
func BeginWriteback(f *os.File, offset, length int64) {
	_ = unix.SyncFileRange(int(f.Fd()), offset, length, unix.SYNC_FILE_RANGE_WRITE)
}
