//go:build !linux

package durable

import (
	"errors"
	"os"
)

// SyncData makes a file's content and size durable. On macOS, os.File.Sync uses F_FULLFSYNC, because fsync leaves
// the data in the drive's cache there.
func SyncData(f *os.File) error { return f.Sync() }

// allocate always returns errors.ErrUnsupported.
func allocate(*os.File, int64) error { return errors.ErrUnsupported }
