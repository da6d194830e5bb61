package bolt

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
)

func hasFilter(s *Store) bool { return s.filters.complete.Load() != nil }

// compareFilterWithTree fails if the filter of a new view excludes a key of its tree.
func compareFilterWithTree(s *Store) error {
	return s.viewTree(func(tree *verifyingReader, _ pendingWrites) (err error) {
		tree.AscendKeys(nil, nil, func(key []byte) bool {
			if tree.filter.excludes(key) {
				err = fmt.Errorf("the filter lacks %q", key)
			}
			return err == nil
		})
		return err
	})
}

// The filter has the keys that are written before, while and after it is built, whatever happens to the files.
func TestFilterHasEveryKey(t *testing.T) {
	m, next := newModel(t, 1, outgrown()), 0
	addKey := func() {
		next++
		m.want[fmt.Sprint("new", next)] = "value"
		m.must(put(m.store, fmt.Sprint("new", next), "value"))
	}
	for round := range 8 {
		m.write(50)
		addKey()
		m.must(m.store.Verify(t.Context(), VerifyOptions{CheckRecords: func(kv.Reader) error {
			if hasFilter(m.store) {
				t.Error("an incomplete filter answers")
			}
			addKey()
			m.checkpoint()
			return compactAll(m.store, addKey)
		}}))
		addKey()
		m.must(compactAll(m.store, addKey))
		m.checkpoint()
		if err := compareFilterWithTree(m.store); err != nil || !hasFilter(m.store) {
			t.Fatalf("round %d: %v; has a filter: %v", round, err, hasFilter(m.store))
		}

		addKey()
		if round%2 == 0 {
			m.reopen(m.crash())
		} else {
			snapshot := filepath.Join(t.TempDir(), "kv")
			m.must(writeLinkedSnapshot(m.store, snapshot, func() {}))
			m.reopen(snapshot)
		}
	}
}

// A checkpoint that is under way when the build begins does not tell the new filter of its keys.
func TestFilterHasKeysOfRunningCheckpoint(t *testing.T) {
	opts := fast()
	m := &model{t: t}
	opts.FreeSpace = func() (int64, int64) { // called between two transactions
		if m.store != nil && !hasFilter(m.store) && m.store.db.Stats().TxStats.Split > 0 {
			_ = m.store.Verify(t.Context(), VerifyOptions{})
		}
		return 1 << 40, 0
	}
	m.store, _ = open(t, filepath.Join(t.TempDir(), "kv"), opts)
	m.must(m.store.Update(t.Context(), func(w kv.Writer) error {
		for i := range 4 * batchInitial {
			w.Put(longKey(i), []byte("value"))
		}
		return nil
	}))
	m.checkpoint()
	if err := compareFilterWithTree(m.store); err != nil || !hasFilter(m.store) {
		t.Errorf("%v; has a filter: %v", err, hasFilter(m.store))
	}
}

func TestFilterIsNotUsedForOlderSnapshots(t *testing.T) {
	s := openScattered(t, 10, fast())
	old, _, _ := s.views.acquire()
	defer s.views.release(old)
	runCheckpointOf(t, s, []overlay.Write{{Key: longKey(0)}})
	if err := s.Verify(t.Context(), VerifyOptions{}); err != nil || s.filters.filterFor(old).excludes(longKey(0)) {
		t.Errorf("the older snapshot has lost a key: %v", err)
	}
}

func TestFilterSparesReadsOfAbsentKeys(t *testing.T) {
	s := openScattered(t, 1000, outgrown())
	countSearches := func() (n int) {
		_ = s.viewTree(func(r *verifyingReader, _ pendingWrites) error {
			r.onProgress = func() { n++ }
			for i := range 1000 {
				r.Get(longKey(2*i + 1))
			}
			return nil
		})
		return n
	}

	ctx, cancel := context.WithCancel(t.Context())
	err := s.Verify(ctx, VerifyOptions{CheckRecords: func(r kv.Reader) error {
		kv.ScanUnordered(r, func(_, _ []byte) { cancel() })
		return nil
	}})
	if n := countSearches(); !errors.Is(err, context.Canceled) || n != 1000 || !s.NeedsKeyFilter() {
		t.Errorf("%d searches after an interrupted build: %v", n, err)
	}
	err = s.Verify(t.Context(), VerifyOptions{})
	if n := countSearches(); err != nil || n > 50 || s.NeedsKeyFilter() {
		t.Errorf("%d searches after a complete build: %v", n, err)
	}

	s.filters.addWrites(randomWrites(0, 2*int(s.filters.complete.Load().keysMax), 1))
	if !s.NeedsKeyFilter() {
		t.Error("a worn filter is not renewed")
	}
}

func TestUnreadableValueDisablesFilter(t *testing.T) {
	m, _ := withOneValueFile(t)
	m.must(errors.Join(m.store.Verify(t.Context(), VerifyOptions{}), os.RemoveAll(m.store.values.dir)))
	m.store.values.closeAll()
	if m.store.View(m.compare) == nil || hasFilter(m.store) {
		t.Error("the damage has gone unnoticed")
	}
}
