package bolt

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv/keysum"
	"granary/prod/durable"
)

// Suffixes of files beside the store's.
const (
	// markerSuffix names an empty file that makes the next Open verify the store, whatever its size.
	markerSuffix = ".damaged"
	// repairSuffix names the copy with corrected keys while it is written.
	repairSuffix = ".repair"
)

// repairBatchBytes is the size of the records that one transaction of a repair copies.
const repairBatchBytes = 8 << 20

// markIfDamaged makes the next Open verify the whole file, if err says that the file is damaged.
func (s *Store) markIfDamaged(path string, err error) {
	if !errors.Is(err, errDamaged) {
		return
	}
	if err := os.WriteFile(path+markerSuffix, nil, 0o600); err != nil {
		s.env.Error("the metadata store could not be marked for verification at the next start", "err", err)
	}
}

// verifyFile verifies the keys and pages of a file that is small or marked as damaged, before it is opened
// for writing. If keys have single flipped bits, it replaces the file by a corrected copy.
//
// Errors: kv.ErrFailed for damage that cannot be corrected.
func (s *Store) verifyFile(path string, size int64) error {
	_, err := os.Stat(path + markerSuffix)
	marked := err == nil
	if size > 0 && (marked || size <= s.opts.VerifyBytes) {
		err = withReadOnly(path, s.opts.LockTimeout, func(db *bbolt.DB) error {
			return db.View(func(tx *bbolt.Tx) error { return s.verifyOrRepair(tx, path) })
		})
		if err != nil {
			return err
		}
	}
	if marked {
		return os.Remove(path + markerSuffix)
	}
	return nil
}

func (s *Store) verifyOrRepair(tx *bbolt.Tx, path string) error {
	if first, _ := tx.Cursor().First(); first == nil {
		return nil // its creation was interrupted
	}
	corrected, err := walkCorrected(tx, func(_, _ []byte) error { return nil })
	if err != nil {
		return err
	}
	if corrected == 0 {
		return checkPages(tx)
	}
	if err := s.replaceByCorrectedCopy(tx, path); err != nil {
		return fmt.Errorf("correct %d damaged keys: %w", corrected, err)
	}
	s.env.Error("flipped bits in keys of the metadata store were corrected; check the disk and the memory",
		"keys", corrected)
	return nil
}

// walkCorrected calls f for every record of the file, with its original key. It returns how many keys it
// corrected.
func walkCorrected(tx *bbolt.Tx, f func(key, value []byte) error) (corrected int, err error) {
	bucket, err := openBucket(tx)
	if err != nil {
		return 0, err
	}
	var previous []byte
	c := bucket.Cursor()
	for k, stored := c.First(); k != nil; k, stored = c.Next() {
		key, flipped, err := keysum.Correct(k, stored)
		if err != nil {
			return corrected, damaged(err)
		}
		if bytes.Compare(previous, key) >= 0 {
			return corrected, damaged(fmt.Sprintf("key %.80x comes after %.80x", key, previous))
		}
		if previous = key; flipped {
			corrected++
		}
		if err := f(key, stored[keysum.Size:]); err != nil {
			return corrected, err
		}
	}
	return corrected, nil
}

// replaceByCorrectedCopy copies the store, since bbolt cannot find a key that is out of order to delete it.
// The copy has the same position in the log. The rename is the only step that changes the store, so an
// interrupted repair begins again at the next Open.
func (s *Store) replaceByCorrectedCopy(tx *bbolt.Tx, path string) error {
	fresh := path + repairSuffix
	if err := os.Remove(fresh); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	defer os.Remove(fresh) // unless it was renamed
	db, err := bbolt.Open(fresh, 0o600, &bbolt.Options{NoSync: true, FreelistType: bbolt.FreelistMapType})
	if err != nil {
		return err
	}
	err = errors.Join(s.copyCorrected(tx, db), db.Sync(), db.Close())
	if err == nil {
		err = os.Rename(fresh, path)
	}
	if err != nil {
		return err
	}
	return durable.SyncFolder(filepath.Dir(path))
}

func (s *Store) copyCorrected(from *bbolt.Tx, to *bbolt.DB) error {
	at, err := readPosition(from)
	if err != nil {
		return err
	}
	var keys, values [][]byte
	size := 0
	flush := func(tx *bbolt.Tx) error {
		bucket, err := tx.CreateBucketIfNotExists(bucketName)
		if err != nil {
			return err
		}
		bucket.FillPercent = float64(s.opts.FillPercent) / 100
		for i, key := range keys {
			if err := bucket.Put(key, keysum.Seal(key, values[i])); err != nil {
				return err
			}
		}
		keys, values, size = keys[:0], values[:0], 0
		return at.put(tx)
	}
	_, err = walkCorrected(from, func(key, value []byte) error {
		keys, values = append(keys, key), append(values, value)
		if size += len(key) + len(value); size < repairBatchBytes {
			return nil
		}
		return to.Update(flush)
	})
	if err != nil {
		return err
	}
	return to.Update(flush)
}
