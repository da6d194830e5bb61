package bolt

import (
	"encoding/binary"
	"errors"
	"fmt"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
	"granary/prod/wal"
)

// position says which records of which log are in the file.
type position struct {
	log     uint64 // its id
	applied uint64 // the last segment that is in the file
}

// positionName is the bucket that has the position, under itself as a key.
var positionName = []byte("log")

func (p position) put(tx *bbolt.Tx) error {
	bucket, err := tx.CreateBucketIfNotExists(positionName)
	if err != nil {
		return err
	}
	b := binary.BigEndian.AppendUint64(nil, p.log)
	return bucket.Put(positionName, binary.BigEndian.AppendUint64(b, p.applied))
}

// readPosition returns the position, zero if the file never had a log.
func readPosition(tx *bbolt.Tx) (p position, err error) {
	bucket := tx.Bucket(positionName)
	if bucket == nil {
		return p, nil
	}
	b := bucket.Get(positionName)
	if len(b) != 16 {
		return p, damaged("the position in the log is missing")
	}
	return position{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}, nil
}

// readLog returns the writes that are in the log and not in the file.
func readLog(db *bbolt.DB, path string) (*overlay.Layer, error) {
	var at position
	err := db.View(func(tx *bbolt.Tx) (err error) {
		at, err = readPosition(tx)
		return err
	})
	writes := overlay.NewLayer()
	if err != nil || at.log == 0 {
		return writes, err
	}
	err = wal.Replay(path, at.log, at.applied, func(record []byte) error {
		for len(record) > 0 {
			var w overlay.Write
			if w, record = readWrite(record); w.Key == nil {
				return fmt.Errorf("%w: a record has %d odd bytes", wal.ErrDamaged, len(record))
			}
			writes.Set(w)
		}
		return nil
	})
	if errors.Is(err, wal.ErrDamaged) {
		err = fmt.Errorf("%w: %w: keep it, the node must sync again", kv.ErrFailed, err)
	}
	return writes, err
}

// A write is the length of its key, the key, 0 for a deletion or the length of the value plus 1, the value.

func appendWrite(b []byte, w overlay.Write) []byte {
	b = append(binary.AppendUvarint(b, uint64(len(w.Key))), w.Key...)
	if w.Value == nil {
		return append(b, 0)
	}
	return append(binary.AppendUvarint(b, uint64(len(w.Value))+1), w.Value...)
}

// readWrite returns the first write of a record, and the rest; without a key if there is none.
func readWrite(b []byte) (w overlay.Write, rest []byte) {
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
