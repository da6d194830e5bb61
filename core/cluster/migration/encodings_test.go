package migration

import (
	"testing"

	"granary/core/lib/golden"
)

func TestGoldenEncodings(t *testing.T) {
	golden.CheckEncodings(t, map[string][]byte{
		"Guard.encode": Guard{
			Newest:        1,
			ReadFence:     2,
			Since:         3,
			Synced:        4,
			Replacement:   true,
			SyncedStep:    5,
			ReadFenceStep: 6,
		}.encode(),
	})
}
