package crdt_test

import (
	"testing"

	"granary/core/lib/crdt"
	"granary/core/lib/golden"
)

func TestGoldenEncodings(t *testing.T) {
	var empty crdt.Map[crdt.StringKey, crdt.Max[uint]]
	filled := empty.JoinKey("b", crdt.Max[uint]{2}).JoinKey("aa", crdt.Max[uint]{1})
	golden.CheckEncodings(t, map[string][]byte{
		"Map.MarshalCBOR":       golden.Must(filled.MarshalCBOR()),
		"Map.MarshalCBOR empty": golden.Must(empty.MarshalCBOR()),
	})
}
