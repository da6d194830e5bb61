package replica

import (
	"testing"

	"granary/core/lib/golden"
)

func TestGoldenEncodings(t *testing.T) {
	golden.CheckEncodings(t, map[string][]byte{
		"Birth.indexKey":     Birth{3, BirthOfDeletedRow}.indexKey([]byte("row")),
		"BirthRange.sortKey": BirthRange{1, 2}.sortKey(),
		"gcStateKey":         gcStateKey(0x102),
		"tombstoneKey":       tombstoneKey(0x102, 3, []byte("row")),
	})
}
