package merkle

import (
	"testing"

	"granary/core/lib/golden"
	"granary/core/store/table/rowkey"
)

func TestGoldenEncodings(t *testing.T) {
	digest := DigestOfRow([]byte("key"), []byte("row"), false)
	digest.Usage = Usage{Count: 2, Bytes: 3, Metadata: 4}
	extended := digest
	extended.Usage.Breakdown = Breakdown{Current: 5, Markers: 6}
	key := rowkey.Append(nil, 0x1234, 1, []byte("pk"), []byte("sort"))
	golden.CheckEncodings(t, map[string][]byte{
		"Digest.encode":                digest.encode(),
		"Digest.encode with breakdown": extended.encode(),
		"keyBreakdownCursor":           keyBreakdownCursor,
		"DigestOfRow":                  DigestOfRow([]byte("key"), []byte("row"), true).encode(),
		"recordKey":                    recordKey(levelRange, key),
	})
}
