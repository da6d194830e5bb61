package wal

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"granary/prod/internal/system/durable"
)

// RestoreDeletedFiles creates the files of the log again if somebody has deleted them, as their names invite. The open
// descriptors still have the content. It may be repeated after an error.
//
// Errors: durable.ErrChanged if OnDeleted refuses, and file system errors.
func (l *Log) RestoreDeletedFiles() error {
	for i, name := range FilePaths(l.path) {
		if _, err := l.dir.Stat(name); !errors.Is(err, os.ErrNotExist) {
			continue
		}
		if l.OnDeleted == nil || !l.OnDeleted(name) {
			return fmt.Errorf("%s was deleted: %w", name, durable.ErrChanged)
		}
		err := l.restoreFile(i, name)
		if err != nil && l.MakeRoom != nil && l.MakeRoom(err) {
			err = l.restoreFile(i, name)
		}
		if err != nil {
			return fmt.Errorf("restore the deleted file %s: %w", name, err)
		}
	}
	return nil
}

// restoreFile copies an open file of the log to its path, and continues in the copy. A crash can leave a part of the
// copy, which is no worse than no file.
func (l *Log) restoreFile(i int, name string) error {
	old := l.files[i]
	f, err := l.dir.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, io.NewSectionReader(old, 0, l.sizes[i]))
	if err == nil && l.sync {
		err = durable.SyncData(f)
	}
	if err == nil && l.sync {
		err = l.dir.SyncDir(filepath.Dir(name))
	}
	if err != nil {
		return errors.Join(err, f.Close(), l.dir.Remove(name))
	}

	l.files[i] = f
	if l.lastFile == old {
		l.lastFile = f
	}
	return errors.Join(old.Close(), l.checkOpenFile())
}
