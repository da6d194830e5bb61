package layout

import (
	"testing"

	"granary/core/lib/golden"
)

func TestGoldenEncodings(t *testing.T) {
	prefix := PrefixOf([]byte("key"))
	golden.CheckEncodings(t, map[string][]byte{
		"Table.MarshalCBOR": golden.Must(Table{1, 0x203}.MarshalCBOR()),
		"PrefixOf":          {byte(prefix >> 8), byte(prefix)},
		"PartitionOf":       {byte(PartitionOf(0xabcd, 64))},
	})
}
