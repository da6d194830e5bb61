package replica

import (
	"bytes"
	"context"

	"granary/core/lib/codec"
)

// This file checks and corrects the relation between rows and their parts. Merges maintain it, but the removal of moved
// rows takes many transactions and can end after any of them. Versions 0.1 and 0.2 removed the parts first.

// HasPartMismatch implements Schema.
func (t *typedTable[T]) HasPartMismatch(r *Reader, at Address, stored []byte) (bool, error) {
	if t.def.IsAbandoned != nil {
		return t.def.IsAbandoned(r, at)
	}
	if t.def.Parts == nil {
		return false, nil
	}
	rec, err := codec.Load[storedRow](stored, t.def.Kind)
	if err != nil || rec.Incomplete {
		return false, err
	}
	whole, err := t.Parts(r, at, rec.Row, func(Row) {})
	return !whole && err == nil, err
}

// correctPartMismatch implements Schema.
func (t *typedTable[T]) correctPartMismatch(tx *Tx, key, stored []byte) error {
	if t.def.IsAbandoned != nil {
		return t.def.OnAbandoned(tx, t.addressOf(key))
	}

	rec, err := codec.Load[storedRow](stored, t.def.Kind)
	if err != nil {
		return err
	}
	was := t.digestOfRecord(key, rec)
	rec.Incomplete = true
	sealed, err := codec.Seal(t.def.Kind, t.def.Version, rec)
	if err != nil {
		return err
	}
	tx.w.Put(key, sealed)
	t.merkleTree(tx).UpdateRow(key, was, t.digestOfRecord(key, rec))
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
			if found, err := tab.HasPartMismatch(&tx.Reader, at, stored); !found || err != nil {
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
