package replica

import (
	"bytes"
	"errors"

	"granary/core/lib/kv"
	"granary/core/store/table/rowkey"
)

// WalkPrefixesMax limits the number of hash prefixes that one call of Walk visits, to keep its transaction short.
const WalkPrefixesMax = 1024

// Walk implements Table.
func (t *typedTable[T]) Walk(s *Store, from []byte, max int, f func(at Address, v T)) (next []byte, err error) {
	return t.WalkUnder(s, nil, from, max, acceptAll, f)
}

func acceptAll(kv.Reader) error { return nil }

// WalkUnder implements Table.
func (t *typedTable[T]) WalkUnder(s *Store, pkPrefix, from []byte, max int, admit func(kv.Reader) error,
	f func(at Address, v T)) (next []byte, err error) {
	// A local key consists of a marker byte, the hash prefix, the table ID, the partition key and the sort
	// key. A table's rows are therefore not adjacent: each hash prefix has its own run of them, between the
	// rows of other tables.
	key := bytes.Clone(from)
	if key == nil {
		key = append([]byte{rowkey.First, 0, 0, byte(t.def.ID)}, pkPrefix...)
	}

	max = s.env.BatchLimit("table: rows per walk", max)
	seeksMax := s.env.BatchLimit("table: prefixes per walk", WalkPrefixesMax)
	end := []byte{rowkey.First + 1}
	err = s.kv.View(func(r kv.Reader) (failed error) {
		failed = admit(r)
		if failed != nil {
			return failed
		}

		// Each iteration reads one run. key is where to continue, and stays nil if the scan reaches the end
		// of all rows.
		for seeks := 0; key != nil && seeks < seeksMax && max > 0; seeks++ {
			at := key
			key = nil
			r.Ascend(at, end, func(k, stored []byte) bool {
				// The run has ended, or not yet begun. Seek to the next possible row, instead of reading the
				// rows in between.
				if k[rowkey.GroupLen-1] != byte(t.def.ID) || !bytes.HasPrefix(k[rowkey.GroupLen:], pkPrefix) {
					key = NextTableKey(k, byte(t.def.ID), pkPrefix)
					return false
				}

				// The budget is used up, so the next call starts at k. It is copied because it does not
				// outlive the transaction.
				if max == 0 {
					key = bytes.Clone(k)
					return false
				}

				// A row in a newer format stays undecodable for this version, so give the caller the key
				// after it. Appending a zero byte yields the smallest greater key.
				var v T
				v, failed = t.decodeStored(stored)
				if failed != nil {
					failed = WrapUnreadable(k, failed)
					if errors.Is(failed, ErrUnsupportedRow) {
						key = append(bytes.Clone(k), 0)
					}
					return false
				}

				max--
				f(t.addressOf(k), v)
				return true
			})
			if failed != nil {
				return failed
			}
		}
		return nil
	})
	return key, err
}

// decodeStored verifies the checksum of a stored record and decodes its row.
func (t *typedTable[T]) decodeStored(stored []byte) (v T, err error) {
	row, err := t.openRecord(stored)
	if err != nil {
		return v, t.wrapDecodeError(err)
	}
	return t.Decode(row)
}

// NextTableKey returns the lowest local key after k at which table id can have rows with a partition key that
// starts with pkPrefix, or nil if there is no such key. k itself must not be such a row.
func NextTableKey(k []byte, id byte, pkPrefix []byte) []byte {
	prefix := k[:rowkey.GroupLen-1]
	if bytes.Compare(k[rowkey.GroupLen-1:], append([]byte{id}, pkPrefix...)) > 0 {
		prefix = kv.PrefixEnd(prefix)
		if len(prefix) < rowkey.GroupLen-1 {
			prefix = append(prefix, make([]byte, rowkey.GroupLen-1-len(prefix))...)
		}
		if prefix[0] != rowkey.First {
			return nil
		}
	}
	return append(append(bytes.Clone(prefix), id), pkPrefix...)
}
