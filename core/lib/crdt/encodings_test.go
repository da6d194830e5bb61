package crdt

import (
	"testing"

	"granary/core/lib/golden"
)

func TestGoldenEncodings(t *testing.T) {
	var empty Map[StringKey, Max[uint]]
	filled := empty.JoinKey("b", Max[uint]{2}).JoinKey("aa", Max[uint]{1})
	golden.CheckEncodings(t, map[string][]byte{
		"Map.MarshalCBOR":       golden.Must(filled.MarshalCBOR()),
		"Map.MarshalCBOR empty": golden.Must(empty.MarshalCBOR()),
	})
}
