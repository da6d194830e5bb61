package diskfs

import (
	"fmt"
	"io"
	"os"
	"syscall"

	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/failpoint"
	"granary/prod/internal/system/fdlimit"
)

// This file defines the durable steps. Each is one file system operation between two failpoints, named after
// the step (create, write, sync, rename, folder or remove) with the suffixes -before and -after.

// withFailpoints runs one file system operation between its two failpoints.
func withFailpoints(name string, f func() error) error { return failpoint.Around("diskfs/"+name, f) }

func createFile(dir durable.Dir, path string) (f *os.File, err error) {
	err = withFailpoints("create", func() error {
		f, err = dir.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		return err
	})
	return f, err
}

func writeFile(f *os.File, content io.WriterTo) error {
	return withFailpoints("write", func() error {
		_, err := content.WriteTo(f)
		return err
	})
}

func syncFile(f *os.File) error {
	return withFailpoints("sync", func() error { return durable.SyncFile(f) })
}

func renameFile(dir durable.Dir, from, to string) error {
	return withFailpoints("rename", func() error { return dir.Rename(from, to) })
}

func syncDir(dir durable.Dir, path string) error {
	return withFailpoints("folder", func() error { return dir.SyncDir(path) })
}

func removeFile(dir durable.Dir, path string) error {
	return withFailpoints("remove", func() error { return dir.Remove(path) })
}

// wrapDiskError wraps a file system error in block.ErrDiskFull, local.ErrDiskUnavailable or block.ErrDisk.
func wrapDiskError(err error) error {
	if fdlimit.IsExhausted(err) {
		return fmt.Errorf("%w: %w", local.ErrDiskUnavailable, err)
	}
	if durable.IsOutOfSpace(err) {
		return fmt.Errorf("%w: %w", block.ErrDiskFull, err)
	}
	return fmt.Errorf("%w: %w", block.ErrDisk, err)
}

// statSpace returns the size of a file system and the space available to unprivileged users, in bytes.
func statSpace(path string) (total, free int64, err error) {
	s, err := statFileSystem(path)
	unit := blockUnit(s)
	return int64(s.Blocks) * unit, int64(s.Bavail) * unit, err
}

func statFileSystem(path string) (s syscall.Statfs_t, err error) {
	if err := durable.IgnoreEINTR(func() error { return syscall.Statfs(path, &s) }); err != nil {
		return syscall.Statfs_t{}, &os.PathError{Op: "statfs", Path: path, Err: err}
	}
	return s, nil
}
