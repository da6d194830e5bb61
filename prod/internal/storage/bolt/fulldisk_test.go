package bolt

import (
	"context"
	"errors"
	"io"
	"testing"

	"granary/core/lib/kv"
	"granary/sim/testtier"
)

// scatteredRows is the number of rows in the tree of newScatteredModel. Three of them fill a page.
const scatteredRows = 24_000

// newScatteredModel returns a store whose tree has hardly any free pages, and which reports the given spare space.
func newScatteredModel(t *testing.T, spare int64) *model {
	testtier.SkipSlow(t)
	opts := fast()
	opts.FreeSpace = func() (int64, int64) { return spare, 2 * dirtyBytesMax }
	m := newModel(t, 1, opts)
	m.setRange(0, scatteredRows, treePageSize/5)
	m.checkpoint()
	return m
}

// deleteFromEveryPage deletes rows from all leaves in one checkpoint, and returns the growth of the tree.
func (m *model) deleteFromEveryPage() int64 {
	before, _ := m.store.FileBytes()
	m.must(m.store.Update(context.Background(), func(w kv.Writer) error {
		for i := 0; i < scatteredRows; i += 3 {
			delete(m.want, string(namedKey(i)))
			w.Delete(namedKey(i))
		}
		return nil
	}))
	m.checkpoint()
	after, _ := m.store.FileBytes()
	return after - before
}

func TestDeletionsOnFullDiskReusePages(t *testing.T) {
	for _, spareBytes := range []int64{0, lowSpaceBytes} {
		m := newScatteredModel(t, spareBytes)
		growth := m.deleteFromEveryPage()
		t.Logf("with %d spare bytes, the tree grew by %d", spareBytes, growth)
		if bounded := growth <= 4*dirtyBytesMax; bounded != (spareBytes == 0) {
			t.Errorf("the growth is bounded: %v", bounded)
		}
		m.verify()
	}
}

func TestSnapshotYieldsToDeletionsOnFullDisk(t *testing.T) {
	for spareBytes, want := range map[int64]error{0: ErrAbandoned, 1: nil} {
		m := newScatteredModel(t, spareBytes)
		var deleted bool
		err := m.store.WriteSnapshot(writerFunc(func(b []byte) {
			if !deleted && len(b) > treePageSize { // after the meta pages
				deleted = true
				m.deleteFromEveryPage()
			}
		}), func(int64, []string) error { return nil })
		if !errors.Is(err, want) {
			t.Errorf("with %d spare bytes: %v, want %v", spareBytes, err, want)
		}

		// The store is unharmed, and an idle one can be copied however full its disk is.
		m.verify()
		m.must(m.store.WriteSnapshot(io.Discard, func(int64, []string) error { return nil }))
	}
}

func TestVerifyYieldsToDeletionsOnFullDisk(t *testing.T) {
	m := newScatteredModel(t, 0)
	opts := VerifyOptions{CheckRecords: func(kv.Reader) error { m.deleteFromEveryPage(); return nil }}
	if err := m.store.Verify(t.Context(), opts); !errors.Is(err, ErrAbandoned) || hasFilter(m.store) {
		t.Errorf("beside deletions: %v; has a filter: %v", err, hasFilter(m.store))
	}
	if err := m.store.Verify(t.Context(), VerifyOptions{}); err != nil || !hasFilter(m.store) {
		t.Errorf("afterwards: %v; has a filter: %v", err, hasFilter(m.store))
	}
}

func TestLogIsReplayedOnFullDisk(t *testing.T) {
	m := newModel(t, 1, outgrown())
	m.write(50)
	id := m.store.LogState().ID
	m.opts.FreeSpace = func() (int64, int64) { return 0, 0 }
	m.reopen(m.crash())
	if m.store.LogState().ID == id {
		t.Error("the log was resumed")
	}
}

// writerFunc is an io.Writer that discards the data after showing it to a function.
type writerFunc func([]byte)

func (f writerFunc) Write(b []byte) (int, error) {
	f(b)
	return len(b), nil
}
