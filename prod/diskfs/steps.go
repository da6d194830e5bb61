package diskfs

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"granary/core/store/block"
	"granary/prod/durable"
	"granary/prod/point"
)

// The durable steps. Each is one operation of the file system between two failpoints, named after it:
// create, write, sync, rename, folder, remove, each with -before and -after.

// step does one operation between its failpoints.
func step(name string, f func() error) error {
	if err := point.Pass("diskfs/" + name + "-before"); err != nil {
		return err
	}
	if err := f(); err != nil {
		return err
	}
	return point.Pass("diskfs/" + name + "-after")
}

func createFile(path string) (f *os.File, err error) {
	err = step("create", func() error {
		f, err = os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		return err
	})
	return f, err
}

func writeFile(f *os.File, content io.WriterTo) error {
	return step("write", func() error {
		_, err := content.WriteTo(f)
		return err
	})
}

func syncFile(f *os.File) error { return step("sync", f.Sync) }

func renameFile(from, to string) error {
	return step("rename", func() error { return os.Rename(from, to) })
}

func syncFolder(path string) error {
	return step("folder", func() error { return durable.SyncFolder(path) })
}

func removeFile(path string) error {
	return step("remove", func() error {
		err := os.Remove(path)
		if errors.Is(err, os.ErrNotExist) {
			return nil
		}
		return err
	})
}

// outOfSpace reports whether err says that the file system is full, or the user's share of it.
func outOfSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// kind wraps an error of the file system in block.ErrDiskFull or block.ErrDisk.
func kind(err error) error {
	if outOfSpace(err) {
		return fmt.Errorf("%w: %w", block.ErrDiskFull, err)
	}
	return fmt.Errorf("%w: %w", block.ErrDisk, err)
}

// space returns the size of the file system and what an ordinary user may still take, in bytes.
func space(path string) (total, free int64, err error) {
	var s syscall.Statfs_t
	for {
		err = syscall.Statfs(path, &s)
		if err != syscall.EINTR {
			break
		}
	}
	if err != nil {
		return 0, 0, &os.PathError{Op: "statfs", Path: path, Err: err}
	}
	unit := int64(s.Bsize)
	return int64(s.Blocks) * unit, int64(s.Bavail) * unit, nil
}
