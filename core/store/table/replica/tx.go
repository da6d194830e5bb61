package replica

import (
	"bytes"
	"errors"
	"fmt"

	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/rowkey"
)

// Reader reads the local rows of one partition key.
type Reader struct {
	kv     kv.Reader
	pk     []byte
	prefix layout.Prefix
	key    []byte
}

// NewReader returns the rows of a partition key in a transaction.
func NewReader(r kv.Reader, pk []byte) *Reader {
	return &Reader{kv: r, pk: pk, prefix: layout.PrefixOf(pk)}
}

// Of reads the local rows of another partition key in the same transaction.
func (r *Reader) Of(pk []byte) *Reader { return NewReader(r.kv, pk) }

// PK is the partition key.
func (r *Reader) PK() []byte { return r.pk }

// Records reads the node's own records, which are not rows, in the same transaction.
func (r *Reader) Records() kv.Reader { return r.kv }

// KeyOf returns the local key of a row.
func (r *Reader) KeyOf(id ID, sort []byte) []byte {
	return rowkey.Append(nil, r.prefix, byte(id), r.pk, sort)
}

func (r *Reader) stored(id ID, sort []byte) []byte {
	r.key = rowkey.Append(r.key[:0], r.prefix, byte(id), r.pk, sort)
	return r.kv.Get(r.key)
}

// Tx changes the local rows of one partition key in a transaction.
type Tx struct {
	Reader
	w        kv.Writer
	registry *Registry
	origin   Origin // of the rows that are merged
	// stampMax is the newest stamp that a coordinator can have made by now.
	stampMax hlc.Stamp
	room     func() error // as in StoreConfig
	// began and voteAgain are as in Batch.
	began     hlc.Stamp
	voteAgain bool
	// late bounds, at a replica that is not in sync, what a coordinator may bring; see lateUnsynced.
	late hlc.Stamp
	// closings are those of the node; nil: nothing is too old.
	closings *closings
	// after has the functions that wait for the transaction to be durable. It is nil in a caller's own
	// transaction.
	after *[]func()
}

// Now returns the newest stamp that this node knows, or its time.
func (tx *Tx) Now() hlc.Stamp { return tx.closings.now() }

// Origin returns who brings the rows that are merged.
func (tx *Tx) Origin() Origin { return tx.origin }

// Get returns the local row at sort. An unreadable row is an error, never absent.
func (t *Table[T]) Get(r *Reader, sort []byte) (v T, ok bool, err error) {
	stored := r.stored(t.def.ID, sort)
	if stored == nil {
		return v, false, nil
	}
	row, err := t.Unseal(stored)
	if err != nil {
		return v, false, AtKey(r.key, err)
	}
	v, err = t.Decode(row)
	return v, err == nil, err
}

// GetRow is Get without decoding, to send the row to another node. ok is false if there is none. The value is
// memory of the store, valid until the transaction ends.
func (t *Table[T]) GetRow(r *Reader, sort []byte) (row Row, ok bool, err error) {
	stored := r.stored(t.def.ID, sort)
	if stored == nil {
		return row, false, nil
	}
	value, err := t.Unseal(stored)
	return Row{Table: t.def.ID, Sort: sort, Value: value}, err == nil, AtKey(r.key, err)
}

// Scan calls f for the local rows of the partition key with sort in [start, end), ascending, until f returns
// false. A nil end means no upper bound.
func (t *Table[T]) Scan(r *Reader, start, end []byte, f func(sort []byte, v T) bool) error {
	var failed error
	err := t.ScanRows(r, start, end, func(row Row) bool {
		v, err := t.Decode(row.Value)
		if err != nil {
			failed = err
			return false
		}
		return f(row.Sort, v)
	})
	return errors.Join(err, failed)
}

// ScanRows is Scan without decoding, to send the rows to another node. They are valid until the transaction
// ends.
func (t *Table[T]) ScanRows(r *Reader, start, end []byte, f func(Row) bool) error {
	lo, hi := r.Bounds(t.def.ID, start, end)
	var failed error
	r.kv.Ascend(lo, hi, func(k, stored []byte) bool {
		row, err := t.Unseal(stored)
		if err != nil {
			failed = AtKey(k, err)
			return false
		}
		return f(Row{Table: t.def.ID, Sort: t.at(k).Sort, Value: row})
	})
	return failed
}

// ScanReadable is Scan over the rows that can be read.
func (t *Table[T]) ScanReadable(r *Reader, start, end []byte, f func(sort []byte, v T) bool) error {
	lo, hi := r.Bounds(t.def.ID, start, end)
	var failed error
	r.kv.Ascend(lo, hi, func(k, stored []byte) bool {
		row, err := t.Unseal(stored)
		if err != nil {
			return true
		}
		var v T
		if v, failed = t.Decode(row); failed != nil {
			return false
		}
		return f(t.at(k).Sort, v)
	})
	return failed
}

// Sorts returns the sort keys in [start, end) of the local rows of the partition key, ascending. It includes
// unreadable rows. A nil end means no upper bound.
func (t *Table[T]) Sorts(r *Reader, start, end []byte) (sorts [][]byte) {
	lo, hi := r.Bounds(t.def.ID, start, end)
	r.kv.Ascend(lo, hi, func(k, _ []byte) bool {
		sorts = append(sorts, bytes.Clone(t.at(k).Sort))
		return true
	})
	return sorts
}

// Any reports whether there is a local row of the partition key in [start, end), readable or not.
func (t *Table[T]) Any(r *Reader, start, end []byte) (found bool) {
	lo, hi := r.Bounds(t.def.ID, start, end)
	r.kv.Ascend(lo, hi, func([]byte, []byte) bool {
		found = true
		return false
	})
	return found
}

// Bounds returns the local key range of the sort keys [start, end) of one table.
func (r *Reader) Bounds(id ID, start, end []byte) (lo, hi []byte) {
	lo = r.KeyOf(id, start)
	if end != nil {
		return lo, r.KeyOf(id, end)
	}
	return lo, kv.PrefixEnd(r.KeyOf(id, nil))
}

// Merge joins v into the local row at sort, inside a transaction. So hooks keep rows that follow from others.
func (t *Table[T]) Merge(tx *Tx, sort []byte, v T) error {
	value, err := codec.Marshal(v)
	if err != nil {
		return err
	}
	follows := *tx
	follows.origin = Local
	_, err = t.apply(&follows, Address{tx.pk, sort}, value)
	return err
}

// Drop removes the local row at sort and leaves no trace. It is for rows of a Derived table, which another
// row explains.
func (t *Table[T]) Drop(tx *Tx, sort []byte) {
	if !t.def.Derived {
		rt.Break("table %s: drop of a row that other replicas would bring back", t.def.Name)
	}
	tx.w.Delete(tx.KeyOf(t.def.ID, sort))
}

// Unseal returns the row in a stored record, as a slice of it.
func (t *Table[T]) Unseal(stored []byte) ([]byte, error) {
	_, payload, err := codec.Open(stored, t.def.Kind)
	if err == nil {
		if row, ok := rowOf(payload); ok {
			return row, nil
		}
	}
	rec, err := codec.Load[record](stored, t.def.Kind)
	if err != nil {
		return nil, fmt.Errorf("table %s: %w", t.def.Name, err)
	}
	return rec.Row, nil
}
