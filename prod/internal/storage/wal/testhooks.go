package wal

import (
	"os"
	"syscall"
)

// FailReadsForTest imitates a bad sector at an offset of the log file that is now at path, until restore is called. No
// log may be read concurrently with either call.
func FailReadsForTest(path string, badOffset int64) (restore func()) {
	target, _ := os.Stat(path)
	readAt = func(f *os.File, b []byte, offset int64) (int, error) {
		info, _ := f.Stat()
		if os.SameFile(info, target) && offset <= badOffset && badOffset < offset+int64(len(b)) {
			return 0, &os.PathError{Op: "read", Path: f.Name(), Err: syscall.EIO}
		}
		return f.ReadAt(b, offset)
	}
	return func() { readAt = (*os.File).ReadAt }
}
