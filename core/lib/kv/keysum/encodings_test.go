package keysum

import (
	"testing"

	"granary/core/lib/golden"
)

func TestGoldenEncodings(t *testing.T) {
	golden.CheckEncodings(t, map[string][]byte{
		"PrependChecksum": PrependChecksum([]byte("key"), []byte("value")),
	})
}
