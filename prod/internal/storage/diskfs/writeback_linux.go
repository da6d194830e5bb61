package diskfs

import (
	"os"
	"syscall"
)

// beginWriteback starts asynchronous writeback of a file's dirty pages. Errors are ignored, since they only
// postpone the writeback.
func beginWriteback(f *os.File) {
	const write = 2 // SYNC_FILE_RANGE_WRITE, which package syscall lacks
	_ = syscall.SyncFileRange(int(f.Fd()), 0, 0, write)
}
