// Package durable writes small files atomically and durably.
//
// This package is not public API, and may change at any time.
package durable

import (
	"errors"
	"os"
	"path/filepath"
)

// WriteFile atomically creates or replaces a file with mode 0600. When it returns nil, both the content and the
// directory entry are durable. For fault injection, it calls step with "created", "synced" and "renamed"; an
// error from step aborts the write.
//
// Errors: file system errors and errors from step. The previous file is then unchanged, unless the rename has
// already happened.
func WriteFile(path string, content []byte, step func(name string) error) error {
	temp := path + ".tmp"
	file, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err = step("created"); err == nil {
		_, err = file.Write(content)
	}
	if err == nil {
		err = file.Sync()
	}
	err = errors.Join(err, file.Close())
	if err == nil {
		err = step("synced")
	}
	if err == nil {
		err = os.Rename(temp, path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(temp))
	}
	if err := step("renamed"); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// SyncDir makes the entries of a directory durable.
func SyncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
