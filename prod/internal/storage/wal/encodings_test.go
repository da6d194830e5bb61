package wal

import (
	"encoding/binary"
	"testing"

	"granary/core/lib/golden"
)

func TestGoldenEncodings(t *testing.T) {
	segment := segmentID{log: 1, number: 2}
	payload := func(b []byte) []byte { return append(b, "hello"...) }
	golden.CheckEncodings(t, map[string][]byte{
		"segmentID.appendRecord":   segment.appendRecord(nil, 4096, payload),
		"segmentID.headerChecksum": binary.BigEndian.AppendUint32(nil, segment.headerChecksum(3, 4, 5)),
		"segmentPath":              []byte(segmentPath("db", 3)),
	})
}
