// Package durable makes changes to files survive a power failure.
//
// Every sync of the program goes through this package, so that package powercut can observe it. A new call of
// one of the Sync functions, or of Commit, needs a line in that package's syncs.txt.
package durable

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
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
	return Dir{}.WriteFile(path, content, step)
}

// WriteFile is like the function WriteFile.
func (d Dir) WriteFile(path string, content []byte, step func(name string) error) error {
	temp, err := d.createScratchFile(path + ".tmp")
	if err != nil {
		return err
	}
	return d.replaceFile(path, temp, step, func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	})
}

// CreateScratchFile opens an empty file for writing, at a path whose previous content does not matter. A new file has
// mode 0600. A symbolic link at the path is replaced, and its target is not touched.
//
// Errors: file system errors.
func CreateScratchFile(path string) (*os.File, error) { return Dir{}.createScratchFile(path) }

func (d Dir) createScratchFile(path string) (*os.File, error) {
	dir := d.NoFollow()
	if dir.IsSymlink(path) {
		if err := dir.Remove(path); err != nil {
			return nil, err
		}
	}
	return dir.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
}

// WriteStream is like WriteFile for the content that write produces. Its temporary file has a random name, so it
// suits directories that hold other people's files.
func WriteStream(path string, write func(io.Writer) error) error {
	temp, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*.tmp")
	if err != nil {
		return err
	}
	return Dir{}.replaceFile(path, temp, func(string) error { return nil }, write)
}

// replaceFile fills and closes the empty file temp, and renames it to path.
func (d Dir) replaceFile(path string, temp *os.File, step func(name string) error, write func(io.Writer) error) error {
	err := step("created")
	if err == nil {
		err = write(temp)
	}
	if err == nil {
		err = SyncFile(temp)
	}

	err = errors.Join(err, temp.Close())
	if err == nil {
		err = step("synced")
	}
	if err == nil {
		err = d.Rename(temp.Name(), path)
	}
	if err != nil {
		return errors.Join(err, d.Remove(temp.Name()))
	}
	if err := step("renamed"); err != nil {
		return err
	}
	return d.SyncDir(filepath.Dir(path))
}

// MkdirAll durably creates a directory and its missing parents, with mode 0700. It does nothing if path exists.
func MkdirAll(path string) error { return Dir{}.MkdirAll(path) }

// MkdirAll is like the function MkdirAll, for a path below d.
func (d Dir) MkdirAll(path string) error {
	path = filepath.Clean(path)
	parent := filepath.Dir(path)
	if _, err := d.Stat(path); !errors.Is(err, fs.ErrNotExist) || parent == path {
		return err
	}
	if err := d.MkdirAll(parent); err != nil {
		return err
	}
	if err := d.Mkdir(path); err != nil {
		if _, statErr := d.Stat(path); statErr != nil { // otherwise a concurrent call has created it
			return err
		}
	}
	return d.SyncDir(parent)
}

// ErrChanged means that an open file no longer holds what this process has written to it.
var ErrChanged = errors.New("the file has been rolled back, replaced or overwritten while it was in use")

// CheckContent returns ErrChanged if a file has other bytes than want at an offset, or ends before them. A failed read
// is no evidence about the content, so it returns nil then.
func CheckContent(f *os.File, offset int64, want []byte) error {
	got := make([]byte, len(want))
	n, err := f.ReadAt(got, offset)
	hasReadFailed := err != nil && !errors.Is(err, io.EOF)
	if hasReadFailed || bytes.Equal(got[:n], want) {
		return nil
	}
	return fmt.Errorf("%s: %w", f.Name(), ErrChanged)
}
