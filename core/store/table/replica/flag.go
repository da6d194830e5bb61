package replica

import (
	"bytes"
	"errors"
	"math"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/table/rowkey"
)

// keyFlag is the key prefix of flags. A flag marks a row for a background job of this node and is never
// replicated. The record has an empty value, and the prefix is followed by:
//
//	table, 1 byte | local key of the row
var keyFlag = []byte(keyspace.RowFlag)

func flagKey(id TableID, row []byte) []byte {
	return append(append(bytes.Clone(keyFlag), byte(id)), row...)
}

// SetFlag implements Table.
func (t *typedTable[T]) SetFlag(tx *Tx, sort []byte, on bool) {
	key := flagKey(t.def.ID, tx.KeyOf(t.def.ID, sort))
	switch was := tx.w.Get(key) != nil; {
	case on && !was:
		tx.w.Put(key, []byte{})
	case was && !on:
		tx.w.Delete(key)
	}
}

// IsFlagged implements Table.
func (t *typedTable[T]) IsFlagged(r *Reader, sort []byte) bool {
	return r.Records().Get(flagKey(t.def.ID, r.KeyOf(t.def.ID, sort))) != nil
}

// FlaggedRows implements Table.
func (t *typedTable[T]) FlaggedRows(s *Store) (all []Address, err error) {
	all, _, err = t.FlaggedPage(s, nil, math.MaxInt)
	return all, err
}

// FlaggedPage implements Table.
func (t *typedTable[T]) FlaggedPage(s *Store, from []byte, limit int) (page []Address, next []byte, err error) {
	prefix := flagKey(t.def.ID, nil)
	err = s.kv.View(func(r kv.Reader) error {
		r.Ascend(flagKey(t.def.ID, from), kv.PrefixEnd(prefix), func(k, _ []byte) bool {
			row := bytes.Clone(k[len(prefix):])
			if len(page) == limit {
				next = row
				return false
			}
			if len(row) >= rowkey.GroupLen+t.def.PKLen {
				page = append(page, t.addressOf(row))
			}
			return true
		})
		return nil
	})
	return page, next, err
}

// checkFlagRecord validates a flag record. known is false if key belongs to another kind of record.
func checkFlagRecord(key, _ []byte) (known bool, err error) {
	rest, ok := bytes.CutPrefix(key, keyFlag)
	if ok && (len(rest) <= rowkey.GroupLen || rest[1] != rowkey.First || rest[0] != rowkey.Table(rest[1:])) {
		err = errors.New("flag record with an invalid row key")
	}
	return ok, err
}
