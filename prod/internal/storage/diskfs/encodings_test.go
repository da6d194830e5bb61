package diskfs

import (
	"testing"

	"granary/core/lib/golden"
	"granary/core/store/block"
)

func TestGoldenEncodings(t *testing.T) {
	golden.CheckEncodings(t, map[string][]byte{
		"pieceAssociatedData": pieceAssociatedData(block.Hash{1}, 2),
	})
}
