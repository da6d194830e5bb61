package bolt

import (
	"errors"
	"io"
	"maps"
	"os"
	"testing"

	"go.etcd.io/bbolt"
)

// The check sees the state that was copied, even if the store changes or replaces its files meanwhile.
func TestCheckedSnapshotOfChangingStore(t *testing.T) {
	m := newModel(t, 1, separating())
	for round := range 6 {
		m.write(200)
		if round == 4 {
			path := m.crash()
			dropFreelist(t, path)
			m.reopen(path)
		}
		copied := model{want: maps.Clone(m.want)}
		m.must(m.store.WriteCheckedSnapshot(t.Context(), io.Discard, func(int64, []string) error {
			for range 4 {
				m.write(50)
				m.checkpoint()
			}
			if round == 2 {
				return compactAll(m.store, nil)
			}
			return nil
		}, copied.compare))
	}
}

func TestCheckedSnapshotFindsDamagedFreelist(t *testing.T) {
	for _, at := range []int{pageFlagsAt, pageCountAt, pageHeaderSize} {
		m := newModel(t, 1, separating())
		flipBit := func(tx *bbolt.Tx) error {
			p, err := openPageFile(byPath, tx, os.O_RDWR)
			m.must(err)
			page := make([]byte, p.pageSize)
			m.must(p.readPage(page, native.Uint64(p.meta[metaFreelistAt:])))
			page[at] ^= 1
			return errors.Join(p.writePage(page), p.Close())
		}
		begin := func(int64, []string) error { return m.store.db.View(flipBit) }
		err := m.store.WriteCheckedSnapshot(t.Context(), io.Discard, begin, m.compare)
		if !errors.Is(err, ErrCheckFailed) {
			t.Errorf("damage at offset %d: %v", at, err)
		}
	}
}
