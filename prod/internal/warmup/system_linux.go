package warmup

import (
	"os"

	"golang.org/x/sys/unix"
)

// requestRange asks the kernel to read a range into the page cache, without waiting for it.
func requestRange(f *os.File, offset, length int64) {
	// Linux silently shortens each request to the device's read-ahead size, for which this is the default.
	const step = 128 << 10
	for end := offset + length; offset < end; offset += step {
		_ = unix.Fadvise(int(f.Fd()), offset, min(step, end-offset), unix.FADV_WILLNEED)
	}
}
