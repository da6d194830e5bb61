package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/zeebo/blake3"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
)

// BirthHooks let range tombstones replace the deleted rows of a global table. They apply to rows with a generated
// name. Such a row is created once, with Store.CreateWithBirth, and all its later states carry the same birth
// timestamp. Its deletion must be final.
// Source: core/store/table/gc/DESIGN.md.
type BirthHooks[T any] struct {
	// Births returns the birth of a row, or those of the rows that it refers to. Zero timestamps are ignored.
	Births func(T) []Birth
	// DropReferences returns a row without its references to collected rows. It is nil if rows have none.
	DropReferences func(v T, isCollected func(born hlc.Stamp) bool) T
}

// Birth is a birth timestamp that occurs in a row.
type Birth struct {
	At   hlc.Stamp
	Role BirthRole
}

// BirthRole is the relation between a row and a birth timestamp in it.
type BirthRole uint8

// The roles are stored. PlanRanges relies on live rows sorting first.
const (
	BirthOfLiveRow    BirthRole = 0
	BirthOfDeletedRow BirthRole = 1
	BirthOfReferent   BirthRole = 2
)

// OwnBirth returns the result of BirthHooks.Births for a row that refers to no others.
func OwnBirth(born hlc.Stamp, live bool) []Birth {
	if live {
		return []Birth{{born, BirthOfLiveRow}}
	}
	return []Birth{{born, BirthOfDeletedRow}}
}

// keyBirth is the key prefix of the birth index, which covers all tables. It takes the place of the secondary index of
// the table RangeTombstone. A record has an empty value, and the prefix is followed by:
//
//	birth timestamp, 8 bytes | role, 1 byte | local key of the row
var keyBirth = slices.Concat(keyIndex, []byte{byte(RangeTombstone)}, globalPK)

func (b Birth) indexKey(row []byte) []byte {
	return slices.Concat(keyBirth, appendStamp(nil, b.At), []byte{byte(b.Role)}, row)
}

// birthEntries returns the keys of a row's records in the birth index.
func (t *typedTable[T]) birthEntries(key []byte, v T) (entries [][]byte) {
	if t.def.Births == nil {
		return nil
	}
	for _, b := range t.def.Births(v) {
		if b.At != 0 {
			entries = append(entries, b.indexKey(key))
		}
	}
	// Two referents can have the same birth. In this order, a new reference also leaves the other records untouched.
	slices.SortFunc(entries, bytes.Compare)
	return slices.CompactFunc(entries, bytes.Equal)
}

// scanBirths calls f for the entries of the birth index in a range, in order, until f returns false.
func scanBirths(r kv.Reader, in BirthRange, f func(b Birth, row []byte) bool) {
	r.AscendKeys(Birth{At: in.First}.indexKey(nil), Birth{in.Last, 0xff}.indexKey(nil), func(key []byte) bool {
		key = key[len(keyBirth):]
		return f(Birth{hlc.Stamp(binary.BigEndian.Uint64(key)), BirthRole(key[8])}, key[9:])
	})
}

// deleteBirthEntries deletes the index records of an unreadable row, which only a scan of the whole index finds.
func deleteBirthEntries(w kv.Writer, key []byte) {
	var entries [][]byte
	scanBirths(w, BirthRange{Last: hlc.StampMax}, func(b Birth, row []byte) bool {
		if bytes.Equal(row, key) {
			entries = append(entries, b.indexKey(key))
		}
		return true
	})
	updateIndexes(w, entries, nil)
}

// CreateWithBirth draws a birth timestamp for write, which must store the new row at a write quorum and on this node.
// If the call succeeds, no range tombstone will cover the row before it is deleted.
//
// Errors: those of write and hlc.Clock.Now; quorum.ErrUnknown if garbage collection has overtaken the write.
func (s *Store) CreateWithBirth(ctx context.Context, write func(born hlc.Stamp) error) error {
	born, err := s.clock.Now(ctx)
	if err != nil {
		return err
	}
	// A range ends in the future only if it was forged, or if this node's clock is behind.
	err = s.ViewLocal(globalPK, func(r *Reader) error {
		r.scanRangeTombstones(born, func(b BirthRange) bool {
			born = b.Last + 1
			return true
		})
		return nil
	})
	if err == nil {
		err = write(born)
	}
	if err != nil {
		return err
	}

	// From now on ConfirmRanges finds the row. An earlier call may have missed it.
	collected, err := s.IsCollected(born)
	if collected || uint64(born) <= s.closed.confirmedBirths.Load() {
		return fmt.Errorf("%w: the request took so long that its result may be garbage collected", quorum.ErrUnknown)
	}
	return err
}

var errLateBirth = &Refusal{
	Code: RefusedLate,
	Msg:  "the key or token was deleted, or the clock of the node that created it is behind: retry the request",
}

// checkBirth refuses a coordinator's live row if a range tombstone covers it, or may do so because this node has
// confirmed a range without having the row. The coordinator is unaware of that if it has resumed from an old image.
func (t *typedTable[T]) checkBirth(tx *Tx, at Address, row []byte) error {
	if tx.origin != Coordinator || tx.storedRecord(t.def.ID, at.Sort) != nil {
		return nil
	}
	v, err := t.Decode(row)
	for _, b := range t.def.Births(v) {
		if b.Role == BirthOfLiveRow && b.At != 0 &&
			(uint64(b.At) <= tx.closed.confirmedBirths.Load() || tx.IsCollected(b.At)) {
			return errLateBirth
		}
	}
	return err
}

// PlanRanges returns the widest ranges up to the timestamp last in which this node has deleted rows or references, and
// no live row. They cover at most limit index entries, plus any with the same birth as the last. more reports whether
// the limit was reached.
//
// Cost: a scan of the keys of the birth index.
func (s *Store) PlanRanges(last hlc.Stamp, limit int) (ranges []BirthRange, more bool, err error) {
	err = s.kv.View(func(r kv.Reader) error {
		gap, hasGarbage := BirthRange{First: 1, Last: last}, false
		scanBirths(r, gap, func(b Birth, _ []byte) bool {
			switch {
			case b.Role == BirthOfLiveRow:
				if hasGarbage {
					ranges = append(ranges, BirthRange{gap.First, b.At - 1})
				}
				gap.First, hasGarbage = b.At+1, false
			case b.At >= gap.First: // otherwise a live row has the same birth
				hasGarbage = true
				limit--
				if limit == 0 {
					gap.Last, more = b.At, true
				}
			}
			return !more
		})

		if hasGarbage {
			ranges = append(ranges, gap)
		}
		return nil
	})
	return ranges, more, err
}

var errLiveRow = errors.New("the node has not received all deletions yet")

// ConfirmRanges checks that this node has no live row that was born in the ranges, and promises that it will not
// acknowledge the creation of one. It returns a digest of the keys of the deleted rows. admit runs in the same
// transaction.
//
// Errors: errLiveRow, ErrUnreadable, hlc.ErrAhead; those of admit.
func (s *Store) ConfirmRanges(ctx context.Context, ranges []BirthRange, admit func(kv.Reader) error) ([]byte, error) {
	var last hlc.Stamp
	for _, b := range ranges {
		last = max(last, b.Last)
	}

	// The clock keeps the promise for later creations, even after a restart, and confirmedBirths for running ones.
	if now, err := s.clock.Now(ctx); err != nil {
		return nil, err
	} else if last >= now {
		return nil, fmt.Errorf("range tombstone up to %v: %w", last, hlc.ErrAhead)
	}

	for old := s.closed.confirmedBirths.Load(); old < uint64(last); old = s.closed.confirmedBirths.Load() {
		s.closed.confirmedBirths.CompareAndSwap(old, uint64(last))
	}

	var deleted []byte
	err := s.kv.View(func(r kv.Reader) error {
		err := admit(r)
		for i := 0; i < len(ranges) && err == nil; i++ {
			scanBirths(r, ranges[i], func(b Birth, key []byte) bool {
				switch b.Role {
				case BirthOfLiveRow:
					err = errLiveRow
				case BirthOfDeletedRow:
					deleted, err = append(deleted, key...), s.checkReadable(r, key)
				default:
					err = s.checkReadable(r, key)
				}
				return err == nil
			})
		}
		return err
	})
	digest := blake3.Sum256(deleted)
	return digest[:], err
}

// checkReadable returns an error if the stored row at a local key could not be collected because it is damaged.
func (s *Store) checkReadable(r kv.Reader, key []byte) error {
	_, _, err := s.registry.Unseal(key, r.Get(key))
	return WrapUnreadable(key, err)
}
