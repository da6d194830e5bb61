package erasure

import (
	"slices"
	"testing"

	"granary/core/lib/golden"
)

func TestGoldenEncodings(t *testing.T) {
	golden.CheckEncodings(t, map[string][]byte{
		"Encode": slices.Concat(golden.Must(Encode(nil, [32]byte{1}, []byte("block"), 2, 4))...),
	})
}
