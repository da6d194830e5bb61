package codec

import (
	"testing"

	"granary/core/lib/golden"
)

var kindSample = Register(0xf9, 1, "sample")

func TestGoldenEncodings(t *testing.T) {
	golden.CheckEncodings(t, map[string][]byte{
		"AppendSeal": golden.Must(AppendSeal(nil, kindSample, 1, map[int]any{24: []byte(nil), 1: 1.5, 2: [2]byte{3}})),
	})
}
