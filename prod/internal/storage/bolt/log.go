package bolt

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv/overlay"
	"granary/prod/internal/storage/wal"
	"granary/prod/internal/system/durable"
)

// logPosition records how much of which write-ahead log has been applied to the file.
type logPosition struct {
	log     uint64 // ID of the log
	applied uint64 // last segment applied to the file
}

// positionBucket is the name of both the bbolt bucket and the key that store the logPosition.
var positionBucket = []byte("log")

func (p logPosition) put(tx *bbolt.Tx) error {
	bucket, err := tx.CreateBucketIfNotExists(positionBucket)
	if err != nil {
		return err
	}
	b := binary.BigEndian.AppendUint64(nil, p.log)
	return bucket.Put(positionBucket, binary.BigEndian.AppendUint64(b, p.applied))
}

// load sets p to the file's log position. It leaves p alone if the file never had a log.
func (p *logPosition) load(tx *bbolt.Tx) error {
	bucket := tx.Bucket(positionBucket)
	if bucket == nil {
		return nil
	}
	b := bucket.Get(positionBucket)
	if len(b) != 16 {
		return newDamageError("the log position is missing")
	}
	*p = logPosition{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}
	return nil
}

// previousLog describes the log files that the previous run has left.
type previousLog struct {
	wal.Summary
	start  logPosition    // of the tree
	writes *overlay.Layer // those that the tree lacks
}

// readPreviousLog reads the log beside a bbolt file. Any log is foreign to a file that has never had one.
func readPreviousLog(db *bbolt.DB, dir durable.Dir, path string) (p previousLog, err error) {
	if err := db.View(p.start.load); err != nil {
		return p, err
	}
	p.writes = overlay.NewLayer()
	p.Summary, err = wal.Replay(dir, path, p.start.log, p.start.applied, func(_ uint64, record []byte) error {
		return decodeRecord(record, func(w overlay.Write) { p.writes.Set(w) })
	})
	if errors.Is(err, wal.ErrDamaged) {
		err = fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return p, err
}

// setAsideLog keeps log files that cannot be replayed from being overwritten.
func (s *Store) setAsideLog(files []string) error {
	if len(files) > 0 && s.opts.OnForeignLog != nil {
		s.opts.OnForeignLog()
	}
	return s.setAside(files, s.path, "found a write-ahead log that does not belong to this state of the metadata "+
		"store, and set it aside; it may hold writes that the store lacks: see docs/how-to/recover.md")
}

// LogRemains holds the intact records of a store's log that have not been applied to its bbolt file.
type LogRemains struct {
	wal.Remains
	at logPosition
}

// ReadLogRemains reads the log of a store that is not open, even if it is damaged or partly unreadable.
//
// Errors: ErrDamaged if the bbolt file is, and file system errors.
func ReadLogRemains(path string) (r LogRemains, err error) {
	if info, err := os.Stat(path); err == nil && info.Size() == 0 {
		return r, newDamageError("it is empty")
	}
	err = withPageFile(byPath, path, os.O_RDONLY, 0, func(p *pageFile) error { return r.at.load(p.tx) })
	if err != nil {
		return r, err
	}
	r.Remains, err = wal.ReadRemains(path, r.at.log, r.at.applied)
	return r, err
}

// WriteLog gives a copy of the store's bbolt file a log with some of the records. They become durable when Open
// applies them.
func (r LogRemains) WriteLog(copyPath string, records [][]byte) error {
	return wal.Rewrite(copyPath, r.at.log, r.at.applied, records)
}

// decodeRecord calls visit for each write of a log record.
func decodeRecord(record []byte, visit func(overlay.Write)) error {
	for len(record) > 0 {
		var w overlay.Write
		w, record = decodeWrite(record)
		if w.Key == nil {
			return fmt.Errorf("%w: a record has %d malformed trailing bytes", wal.ErrDamaged, len(record))
		}
		visit(w)
	}
	return nil
}

// appendEncodedWrite encodes a write as the key's length, the key, the value's length plus 1 (or 0 for a deletion),
// and the value. Lengths are uvarints.
func appendEncodedWrite(b []byte, w overlay.Write) []byte {
	b = append(binary.AppendUvarint(b, uint64(len(w.Key))), w.Key...)
	if w.Value == nil {
		return append(b, 0)
	}
	return append(binary.AppendUvarint(b, uint64(len(w.Value))+1), w.Value...)
}

// decodeWrite decodes the first write in b and returns the remaining bytes. If b is malformed, w.Key is nil.
func decodeWrite(b []byte) (w overlay.Write, rest []byte) {
	n, used := binary.Uvarint(b)
	if used <= 0 || n == 0 || n > uint64(len(b)-used) {
		return overlay.Write{}, b
	}
	b = b[used:]
	key, b := b[:n:n], b[n:]
	n, used = binary.Uvarint(b)
	if used <= 0 || n > uint64(len(b)-used)+1 {
		return overlay.Write{}, b
	}
	b = b[used:]
	if n == 0 {
		return overlay.Write{Key: key}, b
	}
	return overlay.Write{Key: key, Value: b[: n-1 : n-1]}, b[n-1:]
}
