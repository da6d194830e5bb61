package replica

import (
	"bytes"
	"context"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/store/table/rowkey"
)

// DropSurplus removes up to most rows with prefixes from first to last, without a trace: since a version of
// the layout they belong to other nodes. It returns how many it removed; fewer than most means that none is
// left. Global tables stay. It does nothing if this node knows a newer version.
//
// Errors: those of the store and of OnMove hooks.
func (s *Store) DropSurplus(ctx context.Context, first, last layout.Prefix, version uint64, most int) (n int,
	err error) {
	var after []func()
	err = s.kv.Update(ctx, func(w kv.Writer) error {
		if g, ok := migration.ReadGuard(w); !ok || g.Newest != version {
			return nil
		}
		forgetGCStates(w, first, last) // what follows is no deletion
		forgetAcceptors(w, first, last)
		var failed error
		n, failed = s.dropSome(w, rowkey.Under(first, last), most, &after)
		return failed
	})
	return n, finish(after, err)
}

func (s *Store) dropSome(w kv.Writer, at rowkey.Range, most int, after *[]func()) (n int, err error) {
	var keys [][]byte
	w.Ascend(at.Lo, at.Hi, func(k, _ []byte) bool {
		if tab, err := s.registry.Schema(ID(rowkey.Table(k))); err == nil && !tab.Global() {
			keys = append(keys, bytes.Clone(k))
		}
		return len(keys) < most
	})
	for _, key := range keys {
		tab, at, err := s.registry.Locate(key)
		if err != nil {
			return n, err
		}
		if err := tab.drop(s.txOn(w, at.PK, after), key, w.Get(key)); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

// drop removes a row and updates the digests.
func (t *Table[T]) drop(tx *Tx, key, stored []byte) error {
	row, err := t.Unseal(stored)
	t.remove(tx, key, stored)
	if t.def.OnMove == nil {
		return nil
	}
	var old T
	if err == nil {
		if v, err := t.Decode(row); err == nil {
			old = v
		}
	}
	return t.def.OnMove(tx, t.at(key), old)
}
