package replica

import (
	"bytes"
	"context"

	"github.com/zeebo/blake3"

	"granary/core/lib/codec"
)

// This file checks and corrects the relation between rows and their parts. Merges maintain it, but the removal of moved
// rows takes many transactions and can end after any of them. Versions 0.1 and 0.2 removed the parts first.

// recordCompleteness notes in rec whether its row has all its parts and, if not, which of them it has. Replicas that
// lack different parts then have different digests, so anti-entropy combines their parts. s may be nil.
func (t *typedTable[T]) recordCompleteness(s *Store, r *Reader, at Address, rec *storedRow, whole bool) {
	rec.Incomplete, rec.PresentParts = !whole, nil
	if whole || s == nil || s.digestsParts == nil || !s.digestsParts() {
		return
	}

	// The caller has already dealt with the error of an unreadable part, which counts as missing here.
	h := blake3.New()
	_, _ = t.Parts(r, at, rec.Row, func(part Row) { h.Write(part.Sort) })
	rec.PresentParts = h.Sum(nil)[:16]
}

// reviewParts returns a stored record as it was, and with its completeness brought up to date.
func (t *typedTable[T]) reviewParts(s *Store, r *Reader, at Address, stored []byte) (was, is storedRow, err error) {
	if was, err = codec.Load[storedRow](stored, t.def.Kind); err != nil {
		return was, was, err
	}
	whole, err := t.Parts(r, at, was.Row, func(Row) {})
	is = was
	if err == nil {
		t.recordCompleteness(s, r, at, &is, whole)
	}
	return was, is, err
}

// HasPartMismatch implements Schema.
func (t *typedTable[T]) HasPartMismatch(s *Store, r *Reader, at Address, stored []byte) (bool, error) {
	if t.def.IsAbandoned != nil {
		return t.def.IsAbandoned(r, at)
	}
	if t.def.Parts == nil {
		return false, nil
	}
	was, is, err := t.reviewParts(s, r, at, stored)
	return is.Incomplete && (!was.Incomplete || !bytes.Equal(was.PresentParts, is.PresentParts)), err
}

// correctPartMismatch implements Schema.
func (t *typedTable[T]) correctPartMismatch(tx *Tx, key, stored []byte) error {
	if t.def.IsAbandoned != nil {
		return t.def.OnAbandoned(tx, t.addressOf(key))
	}

	was, rec, err := t.reviewParts(tx.store, &tx.Reader, t.addressOf(key), stored)
	if err != nil {
		return err
	}
	sealed, err := codec.Seal(t.def.Kind, t.def.Version, rec)
	if err != nil {
		return err
	}
	tx.w.Put(key, sealed)
	t.merkleTree(tx).UpdateRow(key, t.digestOfRecord(key, was), t.digestOfRecord(key, rec))
	return nil
}

// CorrectPartMismatches corrects the rows at the given local keys for which HasPartMismatch still holds, in one
// transaction. A row that lacks parts is marked as incomplete. That changes its digest, so anti-entropy fetches the
// parts from any replica that has them. An abandoned part is passed to its table's OnAbandoned hook.
func (s *Store) CorrectPartMismatches(ctx context.Context, keys [][]byte) (incomplete, abandoned int, err error) {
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
			if found, err := tab.HasPartMismatch(s, &tx.Reader, at, stored); !found || err != nil {
				continue // an unreadable row is left to its repair
			}

			if err := tab.correctPartMismatch(tx, key, stored); err != nil {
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
