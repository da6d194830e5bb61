package membership

import (
	"testing"

	"granary/core/lib/golden"
)

func TestGoldenEncodings(t *testing.T) {
	golden.CheckEncodings(t, map[string][]byte{
		"StoreIncarnation.signedBytes": StoreIncarnation{Store: []byte("id"), Boot: 1, Nonce: 2, Seq: 3}.signedBytes(),
	})
}
