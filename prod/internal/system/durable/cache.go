package durable

import (
	"errors"
	"io/fs"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// EvictTree removes the file at path from the page cache or, if it is a directory, all files below it. Later reads
// then return the content of the disk.
//
// That is necessary after a failed sync, even one of an earlier process. Linux keeps the pages that it could not write
// and marks them as clean, so a later sync succeeds without writing them. If they lie in a hole of the file, ext4 can
// even lose later writes to them. Pages that are still dirty are written first, and are dropped if that fails, as a
// power failure would have dropped them.
//
// onProgress, unless nil, is called after each file that was evicted. No process may write or map the files meanwhile.
// Symbolic links below path are skipped, and so are files that are missing or that this user may not open. On systems
// other than Linux, nothing is evicted.
//
// Errors: those of opening files and listing directories, after all other files have been evicted.
// Cost: an open of each file. Clean files cause no write and no flush.
// Source: Rebello et al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020.
func (d Dir) EvictTree(path string, onProgress func()) error {
	stat, err := d.Stat(path)
	if err != nil {
		return ignoreInaccessible(err)
	}

	switch stat.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		f, err := d.Open(path)
		if err != nil {
			return ignoreInaccessible(err)
		}
		err = errors.Join(evict(f), f.Close())
		if err == nil && onProgress != nil {
			onProgress()
		}
		return err

	case unix.S_IFDIR:
		names, err := d.ListNames(path)
		errs := []error{ignoreInaccessible(err)}
		for _, name := range names {
			if entry := filepath.Join(path, name); !d.IsSymlink(entry) {
				errs = append(errs, d.EvictTree(entry, onProgress))
			}
		}
		return errors.Join(errs...)
	}
	return nil
}

// ignoreInaccessible drops the errors for files that the caller could not read from the cache either.
func ignoreInaccessible(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, unix.ELOOP) {
		return nil
	}
	return err
}
