package bolt

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv/keysum"
	"granary/prod/internal/storage/wal"
	"granary/prod/internal/system/failpoint"
)

// usageBucket is the bbolt bucket that stores the usageTable. Its sequence number is the number of its records.
var usageBucket = []byte("usage")

// fileUsage describes a value file. Both sizes are in bytes, and exclude the file's header.
type fileUsage struct {
	size int64 // of all entries
	live int64 // of the entries that the tree references
}

// usageTable lists the value files that the tree references. It changes in the same transactions as the
// references, and can be recomputed from them.
type usageTable map[fileID]fileUsage

// liveBytes holds the size of the referenced entries of each file, or a change of that size.
type liveBytes map[fileID]int64

// count adds (sign 1) or subtracts (sign -1) a stored value, if it is a reference. A corrupt reference is never
// subtracted, so corruption can keep a file for too long, but cannot cause its removal.
func (l liveBytes) count(key, stored []byte, sign int64) {
	if ref, ok := decodeValueRef(stored); ok {
		l[ref.file] += sign * ref.entrySize(key)
	}
}

// readUsageTable returns the stored table, or nil if it is missing or corrupt.
func readUsageTable(tx *bbolt.Tx) usageTable {
	bucket := tx.Bucket(usageBucket)
	if bucket == nil {
		return nil
	}
	table := usageTable{}
	c := bucket.Cursor()
	be := binary.BigEndian
	for k, v := c.First(); k != nil; k, v = c.Next() {
		if len(k) != 8 || len(v) != 12 || !hasValidChecksum(slices.Concat(k, v)) {
			return nil
		}
		table[fileID(be.Uint64(k))] = fileUsage{int64(be.Uint32(v)), int64(be.Uint32(v[4:]))}
	}
	if uint64(len(table)) != bucket.Sequence() {
		return nil
	}
	return table
}

// putFiles stores the records of the given files, and deletes those of files that are not in the table.
func (t usageTable) putFiles(tx *bbolt.Tx, ids []fileID) error {
	bucket, err := tx.CreateBucketIfNotExists(usageBucket)
	if err != nil {
		return err
	}

	for _, id := range ids {
		be := binary.BigEndian
		b := be.AppendUint64(nil, uint64(id))
		if u, ok := t[id]; ok {
			b = appendChecksum(be.AppendUint32(be.AppendUint32(b, uint32(u.size)), uint32(u.live)))
			err = bucket.Put(b[:8], b[8:])
		} else {
			err = bucket.Delete(b)
		}
		if err != nil {
			return err
		}
	}
	return bucket.SetSequence(uint64(len(t)))
}

func (t usageTable) sortedIDs() []fileID { return slices.Sorted(maps.Keys(t)) }

// updateUsage applies changes to the usage table, in memory and in tx. If tx does not commit, the store must fail.
func (s *Store) updateUsage(tx *bbolt.Tx, changes liveBytes) error {
	for id, change := range changes {
		u, known := s.usage[id]
		u.live += change
		if u.live < 0 {
			return newDamageError(fmt.Sprintf("value file %016x has more references than recorded", id))
		}
		if !known {
			size, _ := fileSize(s.dir, id.pathIn(s.values.dir)) // only guides compaction
			u.size = max(size-int64(len(valueFileMagic)), u.live)
		}
		s.usage[id] = u
		if u.live == 0 {
			delete(s.usage, id)
			s.retireValueFile(id)
		}
	}
	return s.usage.putFiles(tx, slices.Sorted(maps.Keys(changes)))
}

// retireValueFile schedules the removal of a file that the next published state of the tree does not reference.
func (s *Store) retireValueFile(id fileID) {
	s.views.deferCleanup(func() error {
		if err := failpoint.Pass("bolt/values-remove"); err != nil {
			return err
		}
		defer s.removedFiles.Add(1)
		return s.values.removeFile(id)
	})
}

// loadUsage reads the usage table. It recomputes the table if it is unreadable, or if recount is set.
func (s *Store) loadUsage(recount bool) error {
	live := liveBytes{}
	err := s.db.View(func(tx *bbolt.Tx) error {
		if !recount {
			s.usage = readUsageTable(tx)
		}
		if s.usage != nil {
			return nil
		}
		return keysum.Ascend(tx.Bucket(bucketName).Cursor(), nil, nil, func(key, stored []byte) bool {
			live.count(key, stored, 1)
			return true
		})
	})
	if err != nil {
		return newDamageError(err)
	}

	if s.usage != nil {
		return nil
	}
	s.usage = usageTable{}
	return commitTx(s.db.DB, s.path, func(tx *bbolt.Tx) error {
		if tx.Bucket(usageBucket) != nil {
			if err := tx.DeleteBucket(usageBucket); err != nil {
				return err
			}
		}
		return s.updateUsage(tx, live)
	})
}

// removeUnreferencedFiles deletes the value files that a crash has left behind, and reports missing ones.
func (s *Store) removeUnreferencedFiles(previous previousLog) error {
	ids, err := listValueFiles(s.dir, s.values.dir)
	if err != nil {
		return err
	}
	missing := len(s.usage)
	ids = slices.DeleteFunc(ids, func(id fileID) bool {
		_, referenced := s.usage[id]
		if referenced {
			missing--
		}
		return referenced
	})
	if missing > 0 {
		s.reportDamagedValueFile()
		s.env.Error("value files of the metadata store are missing: see granary status",
			"files", missing, "directory", s.values.dir)
	}

	// A crash leaves the tree's log and loses no file. Otherwise the tree may be older than the directory, because
	// bbolt fell back to its previous meta page or the file was replaced, and the surplus may be the only copy of rows.
	_, logErr := s.dir.Stat(wal.FilePaths(s.path)[0])
	hasOwnLog := logErr == nil && previous.start.log != 0 && len(previous.Foreign) == 0
	isExplainedByCrash := hasOwnLog && missing <= 0
	if !isExplainedByCrash {
		return s.setAsideValueFiles(ids)
	}

	for _, id := range ids {
		err = errors.Join(err, s.values.removeFile(id))
	}
	return err
}

// finishValueFileRemovals makes the removals of value files durable, and must precede the removal of the log. Without
// a log, Open would take a file that a power failure has brought back for the only copy of its rows.
func (s *Store) finishValueFileRemovals() error {
	if !s.opts.Fsync {
		return nil
	}
	if err := s.dir.SyncDir(s.values.dir); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// setAsideValueFiles keeps value files that the tree does not account for.
func (s *Store) setAsideValueFiles(ids []fileID) error {
	var files []string
	for _, id := range ids {
		files = append(files, id.pathIn(s.values.dir))
	}
	return s.setAside(files, s.values.dir, "found value files that do not belong to this state of the metadata store; "+
		"delete them once the node has recovered")
}

// setAside logs a message, and moves some files of one directory to a new one, which only the operator deletes. Its
// path begins with prefix.
func (s *Store) setAside(files []string, prefix, message string) error {
	if len(files) == 0 {
		return nil
	}
	aside := fmt.Sprintf("%s.orphaned-%d", prefix, s.env.Wall().UnixMilli())
	s.env.Error(message, "directory", aside)
	if err := s.dir.MkdirAll(aside); err != nil {
		return err
	}

	for _, file := range files {
		if err := s.dir.Move(file, filepath.Join(aside, filepath.Base(file))); err != nil {
			return err
		}
	}

	if err := s.dir.SyncDir(aside); err != nil {
		return err
	}
	return s.dir.SyncDir(filepath.Dir(files[0]))
}
