package k2v

import (
	"bytes"
	"testing"

	"granary/core/lib/kv"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// singleRecord is a store that holds one key, and supports only ascending scans.
type singleRecord struct {
	kv.Reader
	key []byte
}

func (r singleRecord) Ascend(start, end []byte, f func(key, value []byte) bool) {
	if bytes.Compare(start, r.key) <= 0 && (end == nil || bytes.Compare(r.key, end) < 0) {
		f(r.key, make([]byte, 8))
	}
}

// A node that stops just after a write has dirty marks, which directly follow the counts in the store.
func TestCheckDistinguishesCountsFromDirtyMarks(t *testing.T) {
	var registry replica.Registry
	tables := RegisterTables(&registry, bucket.RegisterTables(&registry))
	for want, prefix := range [][]byte{prefixDirty, prefixCount} {
		faults := 0
		tables.Check(singleRecord{key: prefixedKey(prefix, make([]byte, itemPKLen))}, func(string, ...any) { faults++ })
		if faults != want {
			t.Errorf("a lone record with the prefix %x causes %d faults, want %d", prefix, faults, want)
		}
	}
}
