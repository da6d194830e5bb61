package replica

import (
	"bytes"
	"errors"

	"granary/core/lib/kv"
	"granary/core/store/table/rowkey"
)

// keyFlag begins the keys of flags. A flag marks a row for a background job of this node, and is never sent
// to other replicas. It has no value:
//
//	table, 1 byte | local key of the row
var keyFlag = []byte("\x01table/flag/")

func flagKey(id ID, row []byte) []byte { return append(append(bytes.Clone(keyFlag), byte(id)), row...) }

// SetFlag sets or clears the flag of a row. A flag may outlive its row: the job must clear it then.
func (t *Table[T]) SetFlag(tx *Tx, sort []byte, on bool) {
	key := flagKey(t.def.ID, tx.KeyOf(t.def.ID, sort))
	switch was := tx.w.Get(key) != nil; {
	case on && !was:
		tx.w.Put(key, []byte{})
	case was && !on:
		tx.w.Delete(key)
	}
}

// Flagged returns the addresses of the table's flagged rows at this node, in the order of the store.
//
// Cost: proportional to the number of flags.
func (t *Table[T]) Flagged(s *Store) (all []Address, err error) {
	prefix := flagKey(t.def.ID, nil)
	err = s.kv.View(func(r kv.Reader) error {
		r.Ascend(prefix, kv.PrefixEnd(prefix), func(k, _ []byte) bool {
			if row := k[len(prefix):]; len(row) >= rowkey.GroupLen+t.def.PKLen {
				all = append(all, t.at(bytes.Clone(row)))
			}
			return true
		})
		return nil
	})
	return all, err
}

// checkFlag checks the record of a flag. known is false if it is none.
func checkFlag(key, _ []byte) (known bool, err error) {
	rest, ok := bytes.CutPrefix(key, keyFlag)
	if ok && (len(rest) <= rowkey.GroupLen || rest[1] != rowkey.First || rest[0] != rowkey.Table(rest[1:])) {
		err = errors.New("a flag where no row can be")
	}
	return ok, err
}
