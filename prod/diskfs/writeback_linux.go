package diskfs

import (
	"os"
	"syscall"
)

// beginWriteback has the kernel write what has changed of a file, and does not wait. A failure only leaves
// that for later.
func beginWriteback(f *os.File) {
	const write = 2 // SYNC_FILE_RANGE_WRITE, which package syscall lacks
	_ = syscall.SyncFileRange(int(f.Fd()), 0, 0, write)
}
