package durable

import (
	"errors"
	"os"
	"time"
)

// IsSyncSlow reports whether every one of count syncs takes at least the given time. It overwrites one page of a
// scratch file at path, which it creates and removes. The syncs protect no data, so no Interceptor sees them.
//
// Errors: file system errors.
// Cost: usually a single sync on a fast disk.
func IsSyncSlow(path string, count int, slow time.Duration) (_ bool, err error) {
	f, err := CreateScratchFile(path)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(path)) }()
	for page := make([]byte, 4096); count > 0; count-- {
		page[0] = byte(count) // ZFS can skip a write that changes nothing
		began := time.Now()
		if _, err := f.WriteAt(page, 0); err != nil {
			return false, err
		}
		if err := fdatasync(f); err != nil || time.Since(began) < slow {
			return false, err
		}
	}
	return true, nil
}
