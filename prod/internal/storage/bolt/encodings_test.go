package bolt

import (
	"testing"

	"granary/core/lib/golden"
	"granary/core/lib/kv/overlay"
)

func TestGoldenEncodings(t *testing.T) {
	write := overlay.Write{Key: []byte("key"), Value: []byte("value")}
	golden.CheckEncodings(t, map[string][]byte{
		"appendEncodedWrite":          appendEncodedWrite(nil, write),
		"appendEncodedWrite deletion": appendEncodedWrite(nil, overlay.Write{Key: write.Key}),
		"appendChecksum":              appendChecksum([]byte("data")),
		"entryHeader":                 entryHeader(write),
		"valueRef.encode":             valueRef{file: 1, offset: 2, length: 3}.encode(),
	})
}
