package bolt

import (
	"bytes"
	"errors"
	"fmt"
	"os"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv/keysum"
	"granary/core/lib/kv/overlay"
	"granary/prod/internal/system/durable"
)

// Suffixes of auxiliary files next to the store's file.
const (
	// markerSuffix names an empty file that makes the next Open verify the store regardless of its size.
	markerSuffix = ".damaged"
	// repairSuffix names the temporary copy in which keys are corrected.
	repairSuffix = ".repair"
)

// repairBatchBytes is the size of the records copied per transaction during a repair.
const repairBatchBytes = 8 << 20

// markIfDamaged makes the next Open verify the whole file if err indicates corruption.
func (s *Store) markIfDamaged(path string, err error) {
	if !errors.Is(err, ErrDamaged) {
		return
	}
	marker, err := s.dir.OpenFile(path+markerSuffix, os.O_WRONLY|os.O_CREATE, 0o600)
	if err == nil {
		err = marker.Close()
	}
	if err != nil {
		s.env.Error("cannot mark the metadata store for verification at the next start", "err", err)
	}
}

// verifyFile verifies the keys and pages of a file that is small or marked as damaged, before it is opened
// for writing. If keys have single-bit errors, it replaces the file with a corrected copy.
//
// Errors: kv.ErrFailed if the corruption cannot be corrected.
func (s *Store) verifyFile(path string, size int64, marked bool) error {
	isDue := marked || size <= s.opts.VerifyBytes
	if size == 0 || !isDue {
		return nil
	}
	return withPageFile(s.dir, path, os.O_RDONLY, s.opts.LockTimeout, func(p *pageFile) error {
		return s.verifyOrRepair(p, path, marked)
	})
}

func (s *Store) verifyOrRepair(p *pageFile, path string, marked bool) error {
	tx := p.tx
	if first, _ := tx.Cursor().First(); first == nil {
		return nil // the file's creation was interrupted
	}
	if _, err := p.findFreePages(); err != nil { // a cursor would not survive a cycle
		return err
	}

	corrected, err := forEachCorrectedRecord(tx, func(_, _ []byte) error { return nil })
	if err != nil {
		return err
	}
	if corrected == 0 {
		// If Open accepted a fault for which Verify fails the store, the node would start and exit forever,
		// and never name the way back.
		if marked {
			if _, err := p.scanTree(false, func(_, _ []byte) {}); err != nil {
				return err
			}
		}
		return checkPages(tx) // restoreFreelist has run
	}
	if err := s.replaceByCorrectedCopy(tx, path); err != nil {
		return fmt.Errorf("correct %d damaged keys: %w", corrected, err)
	}

	s.DisableKeyFilter()
	s.env.Error("corrected flipped bits in keys of the metadata store; check the disk and the memory",
		"keys", corrected)
	return nil
}

// forEachCorrectedRecord calls f for every record in the file, after correcting any single-bit error in its key. It
// returns the number of corrected keys.
func forEachCorrectedRecord(tx *bbolt.Tx, f func(key, value []byte) error) (corrected int, err error) {
	bucket, err := openBucket(tx)
	if err != nil {
		return 0, err
	}

	var previous []byte
	c := bucket.Cursor()
	for k, stored := c.First(); k != nil; k, stored = c.Next() {
		key, flipped, err := keysum.RepairKey(k, stored)
		if err != nil {
			return corrected, newDamageError(err)
		}
		if bytes.Compare(previous, key) >= 0 {
			return corrected, newDamageError(fmt.Sprintf("key %.80x comes after %.80x", key, previous))
		}
		previous = key
		if flipped {
			corrected++
		}
		if err := f(key, stored[keysum.Size:]); err != nil {
			return corrected, err
		}
	}
	return corrected, nil
}

// replaceByCorrectedCopy rewrites the whole store, because bbolt cannot find an out-of-order key in order to
// delete it. The copy has the same log position, and Open recomputes its usage table. Only the final rename
// changes the store, so an interrupted repair starts over at the next Open.
func (s *Store) replaceByCorrectedCopy(tx *bbolt.Tx, path string) error {
	if err := s.checkTreeReplaceable(); err != nil {
		return err
	}
	fresh := path + repairSuffix
	if err := s.dir.Remove(fresh); err != nil {
		return err
	}
	defer s.dir.Remove(fresh) // a no-op after the rename
	db, err := bbolt.Open(fresh, 0o600, &bbolt.Options{
		OpenFile:     s.dir.OpenFile,
		NoSync:       true,
		FreelistType: bbolt.FreelistMapType,
		PageSize:     treePageSize,
	})
	if err != nil {
		return err
	}
	err = errors.Join(s.copyCorrected(tx, db), durable.SyncWith(fresh, db.Sync), db.Close())
	if err != nil {
		return err
	}
	return s.dir.Rename(fresh, path) // openFile syncs the directory before it removes the marker
}

func (s *Store) copyCorrected(from *bbolt.Tx, to *bbolt.DB) error {
	var at logPosition
	if err := at.load(from); err != nil {
		return err
	}

	target := &treeCopy{db: boltFile{DB: to}, path: to.Path(), fill: float64(s.opts.FillPercent) / 100}
	var batch []overlay.Write
	size := 0
	_, err := forEachCorrectedRecord(from, func(key, value []byte) error {
		batch = append(batch, overlay.Write{Key: key, Value: value})
		size += len(key) + len(value)
		if size >= repairBatchBytes {
			target.putRecords(batch)
			batch, size = batch[:0], 0
		}
		return target.err
	})
	if err != nil {
		return err
	}

	// As in installCopy, the last two transactions must both be complete.
	target.putRecords(batch)
	target.update(at.put)
	target.update(at.put)
	return target.err
}
