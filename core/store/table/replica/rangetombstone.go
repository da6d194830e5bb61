package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/store/table/rowkey"
)

// BirthRange is a range of birth timestamps, including both ends; see BirthHooks.
type BirthRange struct {
	First hlc.Stamp `cbor:"1,keyasint"`
	Last  hlc.Stamp `cbor:"2,keyasint"`
}

// rangeTombstoneRow is a row of the table RangeTombstone, and states that all rows born in a range are deleted. The
// range is the sort key, which package keysum protects, so it stays in effect even if the record is damaged:
//
//	Last, 8 bytes | First, 8 bytes
//
// A store holds no range that another of its ranges contains. They are therefore sorted by both ends.
// Source: core/store/table/gc/DESIGN.md.
type rangeTombstoneRow struct{}

const birthRangeLen = 16

var kindRangeTombstone = codec.Register(0x2f, 1, "range tombstone row")

func appendStamp(dst []byte, at hlc.Stamp) []byte {
	return binary.BigEndian.AppendUint64(dst, uint64(at))
}

func (b BirthRange) sortKey() []byte { return appendStamp(appendStamp(nil, b.Last), b.First) }

// parseBirthRange returns the range with which a sort key or a local key ends.
func parseBirthRange(key []byte) BirthRange {
	key = key[len(key)-birthRangeLen:]
	return BirthRange{Last: hlc.Stamp(binary.BigEndian.Uint64(key)), First: hlc.Stamp(binary.BigEndian.Uint64(key[8:]))}
}

func (b BirthRange) contains(o BirthRange) bool { return b.First <= o.First && o.Last <= b.Last }

// RangeTombstoneKeys returns the key range of the range tombstones.
func RangeTombstoneKeys() rowkey.Range { return globalRange(RangeTombstone) }

// RegisterRangeTombstones adds the table that all tables with BirthHooks need.
func RegisterRangeTombstones(r *Registry) {
	r.rangeTombstones = Register(r, TableDef[rangeTombstoneRow]{
		ID:     RangeTombstone,
		Name:   "range tombstone",
		Kind:   kindRangeTombstone,
		PKLen:  1,
		Global: true,
		Join:   func(a, _ rangeTombstoneRow) rangeTombstoneRow { return a },
		TxHooks: TxHooks[rangeTombstoneRow]{
			OnMerge: func(tx *Tx, at Address, _ *rangeTombstoneRow, _, _ rangeTombstoneRow) error {
				return tx.applyRangeTombstone(at.Sort)
			},
			// The peers may have replaced the range by a wider one. It must stay here until that one arrives.
			OnRepair: func(tx *Tx, at Address, _ *rangeTombstoneRow) error {
				return r.rangeTombstones.Merge(tx, at.Sort, rangeTombstoneRow{})
			},
		},
	})
}

// scanRangeTombstones calls f for the ranges that end at or after from, in order, until f returns false.
func (r *Reader) scanRangeTombstones(from hlc.Stamp, f func(BirthRange) bool) {
	lo, hi := r.KeyBounds(RangeTombstone, appendStamp(nil, from), nil)
	r.kv.AscendKeys(lo, hi, func(key []byte) bool { return f(parseBirthRange(key)) })
}

// IsCollected reports whether a range tombstone covers a birth timestamp. r must be a reader of GlobalPK.
func (r *Reader) IsCollected(born hlc.Stamp) (covered bool) {
	if born != 0 {
		r.scanRangeTombstones(born, func(b BirthRange) bool {
			covered = b.First <= born
			return false
		})
	}
	return covered
}

// applyRangeTombstone removes the rows and the narrower ranges that a newly stored range covers. If a wider range
// exists, it removes the new one instead.
func (tx *Tx) applyRangeTombstone(sort []byte) error {
	if len(sort) != birthRangeLen || !bytes.Equal(tx.pk, globalPK) {
		return fmt.Errorf("range tombstone %.40x: %w", sort, ErrMalformedRow)
	}
	added := parseBirthRange(sort)
	if added.First == 0 || added.First > added.Last {
		return fmt.Errorf("range tombstone %x: %w", sort, ErrMalformedRow)
	}
	if err := checkHorizon(tx.closed.clock.Horizon(), "range tombstone", added.Last); err != nil {
		return err
	}

	var redundant []BirthRange
	tx.scanRangeTombstones(added.First, func(b BirthRange) bool {
		switch {
		case b == added:
		case b.contains(added):
			redundant = append(redundant, added)
			return false
		case added.contains(b):
			redundant = append(redundant, b)
		}
		return b.Last <= added.Last
	})
	for _, b := range redundant {
		// A damaged record need not wait for its repair, since it has no content.
		table, key := tx.registry.rangeTombstones, tx.KeyOf(RangeTombstone, b.sortKey())
		if _, err := table.Schema().Unseal(tx.w.Get(key)); errors.Is(err, ErrUnsupportedRow) {
			return WrapUnreadable(key, err)
		}
		table.Schema().removeRow(tx, key, tx.w.Get(key))
	}

	// An unreadable row fails the merge, as it would fail that of its own tombstone.
	var keys [][]byte
	scanBirths(tx.kv, added, func(_ Birth, key []byte) bool {
		keys = append(keys, bytes.Clone(key))
		return true
	})
	slices.SortFunc(keys, bytes.Compare)
	for _, key := range slices.CompactFunc(keys, bytes.Equal) {
		s, _, err := tx.registry.ParseKey(key)
		if err == nil {
			err = s.removeCollected(tx, key)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// withoutCollected returns the part of a row that no range tombstone covers, and whether there is any.
func (t *typedTable[T]) withoutCollected(r *Reader, v T) (rest T, left bool) {
	for _, b := range t.def.Births(v) {
		if b.Role != BirthOfReferent && r.IsCollected(b.At) {
			return rest, false
		}
	}
	if t.def.DropReferences != nil {
		v = t.def.DropReferences(v, r.IsCollected)
	}
	return v, true
}

// filterCollected is withoutCollected for an encoded row that is about to be stored. It returns nil if nothing is left.
func (t *typedTable[T]) filterCollected(tx *Tx, row []byte) ([]byte, error) {
	v, err := t.Decode(row)
	if err != nil {
		return nil, err
	}
	v, left := t.withoutCollected(&tx.Reader, v)
	if !left {
		return nil, nil
	}
	return codec.Marshal(v)
}

// removeCollected implements Schema. It reduces a stored row to the part that no range tombstone covers.
func (t *typedTable[T]) removeCollected(tx *Tx, key []byte) error {
	sort := t.addressOf(key).Sort
	v, found, err := t.Get(&tx.Reader, sort)
	if !found {
		return err
	}
	rest, left := t.withoutCollected(&tx.Reader, v)
	if !left {
		return t.collectRow(tx, key)
	}
	overwriting := typedTable[T]{def: t.def} // an ordinary join would put the dropped references back
	overwriting.def.Join = func(_, incoming T) T { return incoming }
	return overwriting.Merge(tx, sort, rest)
}

// PutRangeTombstones durably deletes all rows that were born in the given ranges, now and whenever they arrive again.
// Every member must have confirmed the ranges; see ConfirmRanges.
func (s *Store) PutRangeTombstones(ctx context.Context, ranges []BirthRange) error {
	return s.UpdateLocal(ctx, func(rows func([]byte) *Tx) (err error) {
		for i := 0; i < len(ranges) && err == nil; i++ {
			err = s.registry.rangeTombstones.Merge(rows(globalPK), ranges[i].sortKey(), rangeTombstoneRow{})
		}
		return err
	})
}

// IsCollected reports whether one of this node's range tombstones covers a birth timestamp.
func (s *Store) IsCollected(born hlc.Stamp) (covered bool, err error) {
	if born == 0 {
		return false, nil
	}
	err = s.kv.View(func(r kv.Reader) error {
		covered = NewReader(r, globalPK).IsCollected(born)
		return nil
	})
	return covered, err
}
