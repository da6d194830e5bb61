package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/rowkey"
)

// DropMovedRows removes up to limit rows in the hash prefixes from first to last, which the given layout
// version has assigned to other nodes. It leaves no tombstones and skips global tables. It returns the number
// of rows removed; a result below limit means that no rows remain. Unsupported rows are kept, because their index
// entries and hooks need their content.
//
// A newer layout can return the prefixes to this node after any call, and the copy that follows transfers only the
// rows that differ. Every row that remains therefore keeps its dependents. Dependents may outlive their row, and the
// row scrub finds those.
//
// Errors: migration.ErrOldLayout, without any effect, if the node has another version; kv store errors; errors from
// OnMove hooks.
func (s *Store) DropMovedRows(ctx context.Context, first, last layout.Prefix, version uint64, limit int) (n int,
	err error) {
	var after []func()
	err = s.kv.Update(ctx, func(w kv.Writer) error {
		if g, ok := migration.ReadGuard(w); !ok || g.Newest != version {
			return fmt.Errorf("%w: version %d, but this replica has version %d", migration.ErrOldLayout, version,
				g.Newest)
		}
		deleteGCStates(w, first, last) // the removals below must not look like deletions
		deleteAcceptors(w, first, last)

		keys := s.listRowsToDrop(w, rowkey.RangeOfPrefixes(first, last), limit)
		if !migration.AssertReadFenced(s.env, w) {
			return rt.ErrAssertion
		}
		for _, key := range keys {
			tab, at, err := s.registry.ParseKey(key)
			if err != nil {
				return err
			}
			if err := tab.dropMoved(s.newTx(w, at.PK, &after), key, w.Get(key)); err != nil {
				return err
			}
		}
		n = len(keys)
		return nil
	})
	return n, runAfterCommit(after, err)
}

// listRowsToDrop returns the keys of the first limit rows of a range of hash prefixes, in the order of their removal.
// Under each prefix, the rows of derived tables come last, and stay if any other row does.
func (s *Store) listRowsToDrop(r kv.Reader, at rowkey.Range, limit int) (keys [][]byte) {
	addRows := func(first []byte, derived bool) (hasUnsupported bool) {
		for _, tab := range s.registry.tables[rowkey.Table(first):] {
			if tab == nil || tab.Global() || tab.Derived() != derived || len(keys) == limit {
				continue
			}
			id, _, _ := tab.Describe()
			group := rowkey.Append(nil, rowkey.Prefix(first), byte(id), nil, nil)
			r.Ascend(group, kv.PrefixEnd(group), func(key, stored []byte) bool {
				if _, err := tab.Unseal(stored); errors.Is(err, ErrUnsupportedRow) {
					s.ReportRowError(WrapUnreadable(key, err))
					hasUnsupported = true
					return true
				}
				keys = append(keys, bytes.Clone(key))
				return len(keys) < limit
			})
		}
		return hasUnsupported
	}

	for len(keys) < limit && bytes.Compare(at.Lo, at.Hi) < 0 {
		first := kv.FirstKey(r, at.Lo, at.Hi) // the first row under the next prefix
		if first == nil {
			break
		}

		hasUnsupported := addRows(first, false)
		if !hasUnsupported {
			addRows(first, true)
		}
		at.Lo = rowkey.RangeOfPrefixes(rowkey.Prefix(first), rowkey.Prefix(first)).Hi
	}
	return keys
}

// dropMoved removes a row that has moved to other nodes, updates the Merkle tree and runs the OnMove hook.
func (t *typedTable[T]) dropMoved(tx *Tx, key, stored []byte) error {
	row, err := t.Unseal(stored)
	t.removeRow(tx, key, stored)
	if t.def.OnMove == nil {
		return nil
	}
	var old T
	if err == nil {
		if v, err := t.Decode(row); err == nil {
			old = v
		}
	}
	return t.def.OnMove(tx, t.addressOf(key), old)
}
