package local

import (
	"bytes"

	"granary/core/lib/kv"
	"granary/core/store/table/replica"
)

// Records holds the entries of one block in a node's metadata store.
type Records struct {
	// Present is set if the block has a presence record, and Holding is then its value.
	Present bool
	Holding Holding
	Live    []Ref
	Deleted []Owner // the owners whose references are tombstones
}

// RecordReader reads the records of blocks from any node's metadata store, without a running Store. The
// simulator's checkers use it.
type RecordReader struct {
	registry replica.Registry
	rows     *RefTable
}

// NewRecordReader returns a RecordReader.
func NewRecordReader() *RecordReader {
	r := &RecordReader{}
	r.rows = RegisterTables(&r.registry)
	return r
}

// BlockOfKey returns the block whose presence record or reference has the given key. ok is false for any other key.
func (r *RecordReader) BlockOfKey(key []byte) (h Hash, ok bool) {
	rest, ok := bytes.CutPrefix(key, keyPresent)
	if !ok {
		_, at, err := r.registry.ParseKey(key)
		rest, ok = at.PK, err == nil
	}
	if !ok || len(rest) != len(h) {
		return h, false
	}
	return Hash(rest), true
}

// Read returns the records of block h.
//
// Errors: a corrupt reference row.
func (r *RecordReader) Read(store kv.Reader, h Hash) (found Records, err error) {
	record, present := readPresence(store, h)
	found.Present, found.Holding = present, record.Holding
	err = r.rows.refs.Scan(replica.NewReader(store, h[:]), nil, nil, func(owner []byte, row refRow) bool {
		if row.isLive() {
			found.Live = append(found.Live, row.toRef(owner))
		} else {
			found.Deleted = append(found.Deleted, Owner(owner))
		}
		return true
	})
	return found, err
}
