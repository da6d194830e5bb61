package replica

import (
	"bytes"
	"context"

	"github.com/zeebo/blake3"

	"granary/core/lib/codec"
)

// This file checks and corrects the relation between rows and their dependents. Merges maintain it, but the removal of
// moved rows takes many transactions and can end after any of them. Versions 0.1 and 0.2 removed the dependents first.

// recordCompleteness notes in rec whether its row has all its dependents and, if not, which of them it has. Replicas
// that lack different dependents then have different digests, so anti-entropy combines their dependents. s may be nil.
func (t *typedTable[T]) recordCompleteness(s *Store, r *Reader, at Address, rec *storedRow, whole bool) {
	rec.Incomplete, rec.PresentDependents = !whole, nil
	if whole || s == nil {
		return
	}

	// The caller has already dealt with the error of an unreadable dependent, which counts as missing here.
	h := blake3.New()
	_, _ = t.Dependents(r, at, rec.Row, func(dependent Row) { h.Write(dependent.Sort) })
	rec.PresentDependents = h.Sum(nil)[:16]
}

// reviewDependents returns a stored record as it was, and with its completeness brought up to date.
func (t *typedTable[T]) reviewDependents(s *Store, r *Reader, at Address,
	stored []byte) (was, is storedRow, err error) {
	if was, err = codec.Load[storedRow](stored, t.def.Kind); err != nil {
		return was, was, err
	}
	whole, err := t.Dependents(r, at, was.Row, func(Row) {})
	is = was
	if err == nil {
		t.recordCompleteness(s, r, at, &is, whole)
	}
	return was, is, err
}

// HasDependentMismatch implements Schema.
func (t *typedTable[T]) HasDependentMismatch(s *Store, r *Reader, at Address, stored []byte) (bool, error) {
	if t.def.IsAbandoned != nil {
		return t.def.IsAbandoned(r, at)
	}
	if t.def.Dependents == nil {
		return false, nil
	}
	was, is, err := t.reviewDependents(s, r, at, stored)
	return is.Incomplete && (!was.Incomplete || !bytes.Equal(was.PresentDependents, is.PresentDependents)), err
}

// correctDependentMismatch implements Schema.
func (t *typedTable[T]) correctDependentMismatch(tx *Tx, key, stored []byte) error {
	if t.def.IsAbandoned != nil {
		return t.def.OnAbandoned(tx, t.addressOf(key))
	}

	was, rec, err := t.reviewDependents(tx.store, &tx.Reader, t.addressOf(key), stored)
	if err != nil {
		return err
	}
	sealed, err := t.seal(rec)
	if err != nil {
		return err
	}
	tx.w.Put(key, sealed)
	t.merkleTree(tx).UpdateRow(key, t.digestOfRecord(key, was), t.digestOfRecord(key, rec))
	return nil
}

// CorrectDependentMismatches corrects the rows at the given local keys for which HasDependentMismatch still holds, in
// one transaction. A row that lacks dependents is marked as incomplete. That changes its digest, so anti-entropy
// fetches the dependents from any replica that has them. An abandoned dependent is passed to its table's OnAbandoned
// hook.
func (s *Store) CorrectDependentMismatches(ctx context.Context, keys [][]byte) (incomplete, abandoned int, err error) {
	err = s.UpdateLocal(ctx, func(rows func([]byte) *Tx) error {
		for _, key := range keys {
			tab, at, err := s.registry.ParseKey(key)
			if err != nil {
				return err
			}
			tx := rows(at.PK)
			stored := bytes.Clone(tx.w.Get(key))
			if stored == nil {
				continue
			}
			if found, err := tab.HasDependentMismatch(s, &tx.Reader, at, stored); !found || err != nil {
				continue // an unreadable row is left to its repair
			}

			if err := tab.correctDependentMismatch(tx, key, stored); err != nil {
				return err
			}
			if tab.Derived() {
				abandoned++
			} else {
				incomplete++
			}
		}
		return nil
	})
	return incomplete, abandoned, err
}
