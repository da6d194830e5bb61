package replica

import (
	"bytes"
	"errors"
	"slices"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
)

// keyIndex is the key prefix of the secondary indexes; see TableDef.Index. A record has an empty value, and the
// prefix is followed by:
//
//	table, 1 byte | partition key | entry
var keyIndex = []byte(keyspace.SecondaryIndex)

func (t *typedTable[T]) indexKey(pk, entry []byte) []byte {
	return slices.Concat(keyIndex, []byte{byte(t.def.ID)}, pk, entry)
}

// indexKeys returns the keys of a row's records in the secondary index, the tombstone index and the birth index.
func (t *typedTable[T]) indexKeys(key []byte, v T) (keys [][]byte) {
	if t.def.Index != nil {
		at := t.addressOf(key)
		for _, entry := range t.def.Index(at.Sort, v) {
			keys = append(keys, t.indexKey(at.PK, entry))
		}
	}
	if entry := t.tombstoneEntry(key, v); entry != nil {
		keys = append(keys, entry)
	}
	return append(keys, t.birthEntries(key, v)...)
}

// updateIndexes replaces the index records of a row. The arguments are results of indexKeys.
func updateIndexes(w kv.Writer, before, after [][]byte) {
	for len(before) > 0 && len(after) > 0 && bytes.Equal(before[0], after[0]) {
		before, after = before[1:], after[1:]
	}
	for _, key := range before {
		w.Delete(key)
	}
	for _, key := range after {
		w.Put(key, []byte{})
	}
}

// ScanIndex implements Table.
func (t *typedTable[T]) ScanIndex(r *Reader, start, end []byte, descending bool, f func(entry []byte) bool) {
	scan := r.kv.Ascend
	if descending {
		scan = r.kv.Descend
	}
	lo := t.indexKey(r.pk, start)
	scan(lo, t.indexKey(r.pk, end), func(k, _ []byte) bool { return f(k[len(lo)-len(start):]) })
}

// checkIndexRecord validates a record of a secondary index. known is false for any other kind of record.
func checkIndexRecord(key, value []byte) (known bool, err error) {
	known = bytes.HasPrefix(key, keyIndex)
	if known && len(value) > 0 {
		err = errors.New("index record with a value")
	}
	return known, err
}
