package durable

import (
	"crypto/rand"
	"errors"
	"io"
	"os"
	"syscall"
)

// IsOutOfSpace reports whether err means that the file system is full or a quota is exceeded.
func IsOutOfSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// AllocateFile creates or overwrites a file that occupies size bytes of disk space, with unspecified content and
// mode 0600. A crash can leave a shorter file.
//
// Errors: file system errors. The file is then removed.
func AllocateFile(path string, size int64) error {
	f, err := CreateScratchFile(path)
	if err != nil {
		return err
	}
	if err = errors.Join(extendFile(f, 0, size), f.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}

// extendFile makes a file of offset bytes occupy size bytes more.
func extendFile(f *os.File, offset, size int64) error {
	if err := allocate(f, offset, size); !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	// Zeros would take no space on a file system that compresses.
	if _, err := io.CopyN(io.NewOffsetWriter(f, offset), rand.Reader, size); err != nil {
		return err
	}
	return SyncFile(f)
}

// ProbeSpace returns how many bytes, up to limit, the file system grants to a temporary file at path. Other writers may
// find the disk full meanwhile. A crash can leave an empty file.
//
// Errors: those of the file system, except for a lack of space.
func ProbeSpace(path string, limit int64) (granted int64, err error) {
	const stepMax = 2 << 20
	f, err := CreateScratchFile(path)
	if err == nil {
		defer f.Close()
		err = os.Remove(path)
	}
	for err == nil && granted < limit {
		step := min(stepMax, limit-granted)
		if err = extendFile(f, granted, step); err == nil {
			granted += step
		}
	}
	if IsOutOfSpace(err) {
		return granted, nil
	}
	return granted, err
}
