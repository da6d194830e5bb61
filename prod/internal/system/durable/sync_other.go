//go:build !linux

package durable

import (
	"errors"
	"os"
	"syscall"
)

// syncfs flushes all file systems, because there is no call for only the one that holds f.
func syncfs(f *os.File) error { return errors.Join(syscall.Sync(), f.Sync()) }

// fdatasync syncs the whole file. On macOS, os.File.Sync uses F_FULLFSYNC, because fsync leaves the data in the
// drive's cache there.
func fdatasync(f *os.File) error { return f.Sync() }

// allocate always returns errors.ErrUnsupported.
func allocate(*os.File, int64, int64) error { return errors.ErrUnsupported }

// systemReadErrors extends readErrors.
var systemReadErrors []syscall.Errno

// evict does nothing on this system.
func evict(*os.File) error { return nil }

// ReadSinglePages does nothing on this system.
func ReadSinglePages(*os.File) {}

// BeginWriteback does nothing on this platform.
func BeginWriteback(*os.File, int64, int64) {}
