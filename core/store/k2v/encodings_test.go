package k2v

import (
	"testing"

	"granary/core/lib/crdt"
	"granary/core/lib/golden"
	"granary/core/store/bucket"
)

func TestGoldenEncodings(t *testing.T) {
	golden.CheckEncodings(t, map[string][]byte{
		"EncodeToken": []byte(EncodeToken(crdt.Context{{Node: 1, Time: 2}})),
		"itemPK":      itemPK(bucket.BucketID{1}, "partition"),
	})
}
