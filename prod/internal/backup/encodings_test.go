package backup

import (
	"testing"

	"granary/core/lib/golden"
)

func TestGoldenEncodings(t *testing.T) {
	golden.CheckEncodings(t, map[string][]byte{
		"Selector.MarshalText":        golden.Must(Selector{Bucket: "photos"}.MarshalText()),
		"Selector.MarshalText prefix": golden.Must(Selector{Bucket: "photos", Prefix: "2026/"}.MarshalText()),
	})
}
