package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/store/table/merkle"
	"granary/core/store/table/rowkey"
)

// Check verifies every row in a kv store. It calls fault for each invalid row and for incorrect Merkle
// digests, and returns the number of rows per table.
//
// A row is valid if its table is registered, its key has the hash prefix of its partition key, its record has
// a correct checksum and encoding, every remembered vote is for an older head, and the table's Verify hook
// accepts it.
//
// Cost: two full scans of the rows.
func Check(r kv.Reader, registry *Registry, fault func(format string, args ...any)) (rows [256]int64) {
	r.Ascend([]byte{rowkey.First}, nil, func(key, stored []byte) bool {
		if key[0] != rowkey.First || len(key) < rowkey.GroupLen {
			fault("record %.80x: not a row key", key)
			return true
		}
		s, err := registry.Schema(TableID(rowkey.Table(key)))
		if err != nil {
			fault("row %.80x: %w", key, err)
			return true
		}
		rows[key[rowkey.GroupLen-1]]++
		if err := checkRow(r, s, key, stored); err != nil {
			_, name, _ := s.Describe()
			fault("%s row %.160x: %w", name, key[rowkey.GroupLen:], err)
		}
		return true
	})

	if err := merkle.Check(r, registry.rowDigest); err != nil {
		fault("%w", err)
	}
	return rows
}

// CheckChecksum is the part of Check that verifies a row by itself, against its checksum.
func CheckChecksum(registry *Registry, key, stored []byte) error {
	if _, _, err := registry.Unseal(key, stored); err != nil {
		return fmt.Errorf("row %.160x: %w", key, err)
	}
	return nil
}

// RebuildDigests recomputes the Merkle tree of a store that is not in use, so that it describes the rows that are left
// after a loss.
func RebuildDigests(ctx context.Context, store kv.Store, registry *Registry) error {
	if err := merkle.Drop(ctx, store); err != nil {
		return err
	}
	return merkle.Build(ctx, store, registry.rowDigest)
}

// checkRow returns an error if the key or the content of a stored row is invalid.
func checkRow(r kv.Reader, s Schema, key, stored []byte) error {
	_, _, n := s.Describe()
	if len(key) < rowkey.GroupLen+n {
		return fmt.Errorf("a key of %d bytes, at least %d", len(key), rowkey.GroupLen+n)
	}
	key = bytes.Clone(key)
	at := Address{PK: key[rowkey.GroupLen : rowkey.GroupLen+n], Sort: key[rowkey.GroupLen+n:]}
	if have, want := rowkey.Prefix(key), layout.PrefixOf(at.PK); have != want {
		return fmt.Errorf("stored under hash prefix %04x, but its partition key hashes to %04x", have, want)
	}
	if s.Global() && !bytes.Equal(at.PK, globalPK) {
		return fmt.Errorf("partition key %x in a global table", at.PK)
	}
	return s.verifyStored(NewReader(r, at.PK), at, stored)
}

// verifyStored implements Schema. It checks the encoding, votes, dependents and index records of a stored
// row, and runs the Verify hook.
func (t *typedTable[T]) verifyStored(r *Reader, at Address, stored []byte) error {
	rec, err := codec.Load[storedRow](stored, t.def.Kind)
	if err != nil {
		return err
	}
	v, err := t.Decode(rec.Row)
	if err != nil {
		return err
	}

	var faults []error
	if len(rec.Votes) > 0 && t.def.Head == nil {
		faults = append(faults, fmt.Errorf("%d votes in an unvoted table", len(rec.Votes)))
	}

	for _, vote := range rec.Votes {
		if t.def.Head != nil && vote.Compare(t.def.Head(v)) >= 0 {
			faults = append(faults, fmt.Errorf("remembered vote for %v is not older than the row", vote.Stamp))
		}
	}

	if t.def.Dependents != nil && !rec.Incomplete {
		whole, err := t.def.Dependents(r, at, v, func(Row) {})
		if err == nil && !whole {
			err = errors.New("row is marked complete, but parts are missing")
		}
		faults = append(faults, err)
	}

	for _, key := range t.indexKeys(r.KeyOf(t.def.ID, at.Sort), v) {
		if r.kv.Get(key) == nil {
			faults = append(faults, fmt.Errorf("index record %.160q is missing", key))
			break
		}
	}

	if t.def.Verify != nil {
		faults = append(faults, t.def.Verify(r, at, v))
	}
	return errors.Join(faults...)
}

// Each implements Table.
func (t *typedTable[T]) Each(r kv.Reader, f func(at Address, v T) bool) {
	for from := []byte{rowkey.First}; from != nil; {
		var next []byte
		r.Ascend(from, []byte{rowkey.First + 1}, func(key, stored []byte) bool {
			if len(key) >= rowkey.GroupLen && TableID(rowkey.Table(key)) != t.def.ID {
				next = NextTableKey(key, byte(t.def.ID), nil)
				return false
			}
			if len(key) < rowkey.GroupLen+t.def.PKLen { // truncated key
				return true
			}
			row, err := t.Unseal(stored)
			if err != nil {
				return true
			}
			v, err := t.Decode(row)
			return err != nil || f(t.addressOf(key), v)
		})
		from = next
	}
}

// TableName returns the name of a registered table.
func (r *Registry) TableName(id TableID) string {
	s, err := r.Schema(id)
	if err != nil {
		return fmt.Sprintf("table %d", id)
	}
	_, name, _ := s.Describe()
	return name
}

// InsertKV implements Table.
func (t *typedTable[T]) InsertKV(w kv.Writer, pk, sort []byte, v T) error {
	row, err := codec.Marshal(v)
	if err != nil {
		return err
	}
	sealed, err := t.seal(storedRow{Row: row})
	if err != nil {
		return err
	}

	key := NewReader(w, pk).KeyOf(t.def.ID, sort)
	w.Put(key, sealed)
	updateIndexes(w, nil, t.indexKeys(key, v))
	return nil
}

// CheckRecord validates a node-local record (not a row) of this package or of package merkle. known is false
// for records of other packages.
func CheckRecord(key, value []byte) (known bool, err error) {
	checks := []func(_, _ []byte) (bool, error){checkGCStateRecord, checkTombstoneRecord, checkAcceptorRecord,
		checkFlagRecord, checkIndexRecord}
	for _, check := range checks {
		known, err = check(key, value)
		if known {
			return known, err
		}
	}
	return merkle.CheckRecord(key, value)
}

// checkTombstoneRecord validates an entry of the tombstone index. known is false if key belongs to another kind of
// record.
func checkTombstoneRecord(key, _ []byte) (known bool, err error) {
	if !bytes.HasPrefix(key, keyTombstone) {
		return false, nil
	}
	if len(key) < tombstoneLen+rowkey.GroupLen || key[tombstoneLen] != rowkey.First {
		err = errors.New("tombstone index entry with an invalid row key")
	}
	return true, err
}
