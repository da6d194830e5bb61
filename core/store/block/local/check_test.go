package local

import (
	"bytes"
	"testing"
)

// The offline check accepts the size of any form in which a node may have stored a copy, and no other.
func TestPossibleSizes(t *testing.T) {
	content := bytes.Repeat([]byte("text"), 2500)
	plain := append(bytes.Clone(content), formPlain)
	compressed := append(newEncoder().encode(content), formZstd)
	for _, tt := range []struct {
		name     string
		file     []byte
		recorded int
		want     bool
	}{
		{name: "compressed, recorded as plain", file: compressed, recorded: len(plain), want: true},
		{name: "plain, recorded as compressed", file: plain, recorded: len(compressed), want: true},
		{name: "recorded as larger than the content", file: compressed, recorded: len(plain) + 1},
		{name: "recorded with too small a gain", file: plain, recorded: len(plain) - 1},
		{name: "recorded as empty", file: plain, recorded: 0},
		{name: "too small for compression", file: plain[len(plain)-100:], recorded: 50},
	} {
		if got := isPossibleSize(int64(tt.recorded), tt.file); got != tt.want {
			t.Errorf("%s: possible is %v, want %v", tt.name, got, tt.want)
		}
	}
}
