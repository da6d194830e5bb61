package replica

import (
	"bytes"

	"granary/core/lib/kv"
	"granary/core/store/table/rowkey"
)

// WalkSeeks bounds the hash prefixes that one Walk visits, so that its transaction stays short.
const WalkSeeks = 1024

// Walk calls f for up to max rows that this node holds of a table, of all partition keys, in the order of the
// store. It starts at from; nil is the beginning. It returns where to continue, nil at the end. f's arguments
// are valid until Walk returns.
//
// Errors: those of the store; an unreadable row.
// Cost: one short read transaction.
func (t *Table[T]) Walk(s *Store, from []byte, max int, f func(at Address, v T)) (next []byte, err error) {
	return t.WalkUnder(s, nil, from, max, acceptAll, f)
}

func acceptAll(kv.Reader) error { return nil }

// WalkUnder is Walk over the rows whose partition keys begin with head. It returns the error of admit, which
// runs first, in the same transaction.
func (t *Table[T]) WalkUnder(s *Store, head, from []byte, max int, admit func(kv.Reader) error,
	f func(at Address, v T)) (next []byte, err error) {
	key := bytes.Clone(from)
	if key == nil {
		key = append([]byte{rowkey.First, 0, 0, byte(t.def.ID)}, head...)
	}
	end := []byte{rowkey.First + 1}
	err = s.kv.View(func(r kv.Reader) (failed error) {
		if failed = admit(r); failed != nil {
			return failed
		}
		for seeks := 0; key != nil && seeks < WalkSeeks && max > 0; seeks++ {
			at := key
			key = nil
			r.Ascend(at, end, func(k, stored []byte) bool {
				if k[rowkey.GroupLen-1] != byte(t.def.ID) || !bytes.HasPrefix(k[rowkey.GroupLen:], head) {
					key = GroupAfter(k, byte(t.def.ID), head)
					return false
				}
				if max == 0 {
					key = bytes.Clone(k)
					return false
				}
				var v T
				if v, failed = t.open(stored); failed != nil {
					failed = AtKey(k, failed)
					return false
				}
				max--
				f(t.at(k), v)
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

// open decodes a stored row.
func (t *Table[T]) open(stored []byte) (v T, err error) {
	row, err := t.Unseal(stored)
	if err != nil {
		return v, err
	}
	return t.Decode(row)
}

// GroupAfter returns the first local key from k on at which a table may have rows whose partition keys begin
// with head. k itself is not such a row. nil: there is none.
func GroupAfter(k []byte, id byte, head []byte) []byte {
	prefix := k[:rowkey.GroupLen-1]
	if bytes.Compare(k[rowkey.GroupLen-1:], append([]byte{id}, head...)) > 0 {
		if prefix = kv.PrefixEnd(prefix); len(prefix) < rowkey.GroupLen-1 {
			prefix = append(prefix, make([]byte, rowkey.GroupLen-1-len(prefix))...)
		}
		if prefix[0] != rowkey.First {
			return nil
		}
	}
	return append(append(bytes.Clone(prefix), id), head...)
}
