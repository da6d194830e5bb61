package durable

import (
	"crypto/rand"
	"errors"
	"io"
	"os"
)

// AllocateFile creates or overwrites a file that occupies size bytes of disk space, with unspecified content and
// mode 0600. A crash can leave a shorter file.
//
// Errors: file system errors. The file is then removed.
func AllocateFile(path string, size int64) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err = allocate(f, size); errors.Is(err, errors.ErrUnsupported) {
		// Zeros would take no space on a file system that compresses.
		if _, err = io.CopyN(f, rand.Reader, size); err == nil {
			err = SyncFile(f)
		}
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}
