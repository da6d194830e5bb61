package replica

import (
	"bytes"
	"context"
	"errors"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/store/table/rowkey"
)

// DropMovedRows removes up to limit rows in the hash prefixes from first to last, which the given layout
// version has assigned to other nodes. It leaves no tombstones and skips global tables. It returns the number
// of rows removed; a result below limit means that no rows remain. It has no effect if this node has learned
// a newer layout version. Unsupported rows are kept, because their index entries and hooks need their content.
//
// Errors: kv store errors; errors from OnMove hooks.
func (s *Store) DropMovedRows(ctx context.Context, first, last layout.Prefix, version uint64, limit int) (n int,
	err error) {
	var after []func()
	err = s.kv.Update(ctx, func(w kv.Writer) error {
		if g, ok := migration.ReadGuard(w); !ok || g.Newest != version {
			return nil
		}
		deleteGCStates(w, first, last) // the removals below must not look like deletions
		deleteAcceptors(w, first, last)
		var failed error
		n, failed = s.dropRows(w, rowkey.RangeOfPrefixes(first, last), limit, &after)
		return failed
	})
	return n, runAfterCommit(after, err)
}

func (s *Store) dropRows(w kv.Writer, at rowkey.Range, limit int, after *[]func()) (n int, err error) {
	var keys [][]byte
	w.Ascend(at.Lo, at.Hi, func(k, stored []byte) bool {
		if tab, err := s.registry.Schema(TableID(rowkey.Table(k))); err == nil && !tab.Global() {
			if _, err := tab.Unseal(stored); errors.Is(err, ErrUnsupportedRow) {
				s.ReportRowError(WrapUnreadable(k, err))
				return true
			}
			keys = append(keys, bytes.Clone(k))
		}
		return len(keys) < limit
	})

	for _, key := range keys {
		tab, at, err := s.registry.ParseKey(key)
		if err != nil {
			return n, err
		}
		if err := tab.dropMoved(s.newTx(w, at.PK, after), key, w.Get(key)); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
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
