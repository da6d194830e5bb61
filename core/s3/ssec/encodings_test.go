package ssec

import (
	"testing"

	"granary/core/lib/golden"
)

func TestGoldenEncodings(t *testing.T) {
	key := &Key{secret: [KeySize]byte{1}}
	salt := key.DeriveSalt([]byte("context"), []byte("text"))
	golden.CheckEncodings(t, map[string][]byte{
		"Key.DeriveSalt": salt,
		"Key.Seal":       key.Seal(salt, []byte("context"), []byte("text")),
	})
}
