package bolt

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime/debug"
	"time"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv"
	"granary/prod/wal"
)

// Report is what Check found in a sound file.
type Report struct {
	Keys       int64
	KeyBytes   int64
	ValueBytes int64
	FileBytes  int64
}

// Check reads the whole file, and the log that a crash left beside it; no store may have them open. The pages
// must form one tree, each used or free exactly once, with keys in order. Then visit, if not nil, gets the
// content, and may refuse it. Check changes nothing. Of opts it needs Encryption and LockTimeout.
//
// Errors: all faults joined, up to faultsMax. Each fault of the file wraps kv.ErrFailed.
func Check(path string, opts Options, visit func(kv.Reader) error) (Report, error) {
	var report Report
	size, err := fileSize(path)
	if err == nil && size == 0 {
		err = fs.ErrNotExist
	}
	if err != nil {
		return report, fmt.Errorf("kv: check %s: %w", path, err)
	}
	report.FileBytes = size
	err = withReadOnly(path, opts.LockTimeout, func(db *bbolt.DB) error {
		log, err := readLog(db, path)
		if err != nil {
			return err
		}
		return db.View(func(tx *bbolt.Tx) error {
			bucket, err := openBucket(tx)
			if err != nil {
				return err
			}
			stored := log.Over(&reader{bucket: bucket})
			// The walk comes first: it survives damage that would crash bbolt's own check.
			walk(stored, &report)
			if err := checkPages(tx); err != nil || visit == nil {
				return err
			}
			return visit(&values{encrypter{key: opts.valueKey()}, stored})
		})
	})
	if err != nil {
		return report, fmt.Errorf("kv: check %s: %w", path, err)
	}
	return report, nil
}

// faultsMax bounds how many faults Check lists.
const faultsMax = 100

func checkPages(tx *bbolt.Tx) error {
	var faults []error
	for err := range tx.Check() {
		if len(faults) < faultsMax {
			faults = append(faults, damaged(err))
		}
	}
	return errors.Join(faults...)
}

func withReadOnly(path string, lockTimeout time.Duration, f func(db *bbolt.DB) error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if v := recover(); v != nil {
			err = damaged(v)
		}
	}()
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: lockTimeout})
	if err != nil {
		return openError(err)
	}
	defer db.Close()
	return f(db)
}

// walk visits every pair. The reader verifies the keys and their order, and panics at damage.
func walk(stored kv.Reader, report *Report) {
	var sum byte
	stored.Ascend(nil, nil, func(k, v []byte) bool {
		if len(v) > 0 {
			sum += v[0] + v[len(v)-1] // both ends lie inside the file, or this faults
		}
		report.Keys++
		report.KeyBytes += int64(len(k))
		report.ValueBytes += int64(len(v))
		return true
	})
	_ = sum
}

// Files returns the paths of all files that a store at path may have: its own, then those of the log.
func Files(path string) []string { return append([]string{path}, wal.Files(path)...) }

// Remove removes the files of a store, which nobody may have open. Missing ones are no error.
func Remove(path string) error {
	err := os.Remove(path)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return errors.Join(err, wal.Remove(path))
}

// fileSize is 0 for a file that does not exist.
func fileSize(path string) (int64, error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}
