package salvage

import (
	"os"

	"golang.org/x/sys/unix"
)

// syncFileSystem flushes the file system that holds f, which is far cheaper than syncing millions of files. It
// reports the write errors that have occurred there since f was opened.
func syncFileSystem(f *os.File) error { return os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd()))) }
