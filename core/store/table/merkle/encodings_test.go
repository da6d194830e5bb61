package merkle

import (
	"testing"

	"granary/core/lib/golden"
	"granary/core/store/table/rowkey"
)

func TestGoldenEncodings(t *testing.T) {
	digest := DigestOfRow([]byte("key"), []byte("row"), false)
	digest.Usage = Usage{Count: 2, Bytes: 3, Metadata: 4}
	golden.CheckEncodings(t, map[string][]byte{
		"Digest.encode": digest.encode(),
		"DigestOfRow":   DigestOfRow([]byte("key"), []byte("row"), true).encode(),
		"recordKey":     recordKey(levelRange, rowkey.Append(nil, 0x1234, 1, []byte("pk"), []byte("sort"))),
	})
}
