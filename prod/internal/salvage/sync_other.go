//go:build !linux

package salvage

import (
	"errors"
	"os"
	"syscall"
)

// syncFileSystem flushes all file systems, because there is no call for only the one that holds f.
func syncFileSystem(f *os.File) error { return errors.Join(syscall.Sync(), f.Sync()) }
