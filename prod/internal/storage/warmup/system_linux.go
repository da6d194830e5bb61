package warmup

import (
	"os"

	"golang.org/x/sys/unix"
)

// Request asks the kernel to read a range into the page cache, without waiting for it.
func Request(f *os.File, offset, length int64) {
	// Linux silently shortens each request to the device's read-ahead size, for which this is the default.
	const step = 128 << 10
	for end := offset + length; offset < end; offset += step {
		_ = unix.Fadvise(int(f.Fd()), offset, min(step, end-offset), unix.FADV_WILLNEED)
	}
}

// Evict removes a range from the page cache, except for the pages that are dirty or mapped by a process. A length
// of 0 extends to the end of the file.
func Evict(f *os.File, offset, length int64) {
	_ = unix.Fadvise(int(f.Fd()), offset, length, unix.FADV_DONTNEED)
}

// EvictMapped is like Evict for the first bytes of a file that this process has mapped, read-only, at an address.
func EvictMapped(f *os.File, address uintptr, length int64) {
	_, _, _ = unix.Syscall(unix.SYS_MADVISE, address, uintptr(length), unix.MADV_DONTNEED)
	Evict(f, 0, length)
}
