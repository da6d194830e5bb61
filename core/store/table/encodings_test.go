package table

import (
	"testing"
	"time"

	"granary/core/lib/golden"
)

func TestGoldenEncodings(t *testing.T) {
	golden.CheckEncodings(t, map[string][]byte{
		"packRow":         packRow(nil, []byte("sort"), []byte("row"), true),
		"leaseAge.encode": (&leaseAge{age: 1, wall: time.UnixMilli(2)}).encode(),
	})
}
