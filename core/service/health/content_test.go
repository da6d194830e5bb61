package health

import (
	"testing"

	"granary/core/lib/kv"
)

// viewCounter is a store that finds nothing, and counts how often it was asked.
type viewCounter struct {
	kv.Store
	views int
}

func (s *viewCounter) View(func(kv.Reader) error) error {
	s.views++
	return nil
}

func TestLargeStoreIsNotSearchedForContentAtStart(t *testing.T) {
	for _, tt := range []struct {
		metadataBytes        int64
		isCounted, isAssumed bool
	}{{largeMetadataBytes, false, true}, {largeMetadataBytes, true, false}, {largeMetadataBytes - 1, false, false}} {
		store := &viewCounter{}
		m := &Monitor{Config: Config{KV: store}}
		m.metadata.Store(tt.metadataBytes)
		m.counted.Store(tt.isCounted)
		if got := m.hasContentRows(); got != tt.isAssumed || (store.views == 0) != tt.isAssumed {
			t.Errorf("%+v: got %t after %d views", tt, got, store.views)
		}
	}
}
