package replica

import (
	"testing"

	"granary/core/lib/golden"
)

func TestGoldenEncodings(t *testing.T) {
	golden.CheckEncodings(t, map[string][]byte{
		"gcStateKey":   gcStateKey(0x102),
		"tombstoneKey": tombstoneKey(0x102, 3, []byte("row")),
	})
}
