package local

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"granary/core/lib/erasure"
)

func TestRestoreBlock(t *testing.T) {
	content := bytes.Repeat([]byte("content"), 100)
	h := HashOf(content)
	cut := func(content []byte, k int) [][]byte {
		fragments, err := erasure.Encode(nil, h, content, k, k+1)
		if err != nil {
			t.Fatal(err)
		}
		return fragments
	}
	good := cut(content, 2)
	otherCode := cut(content, 3)
	miscomputed := cut(bytes.ToUpper(content), 2)
	for i, test := range []struct {
		files [][]byte
		want  error
	}{
		{files: nil, want: ErrNotFound},
		{files: [][]byte{{}, {1, formPlain}}, want: ErrCorrupt},
		{files: [][]byte{{1, formZstd}, append(bytes.Clone(content), formPlain)}, want: nil},
		{files: [][]byte{good[0], good[0], otherCode[1], miscomputed[1]}, want: ErrNotFound},
		{files: [][]byte{miscomputed[1], otherCode[1], good[0], good[2]}, want: nil},
	} {
		got, err := new(Salvager).RestoreBlock(h, slices.Values(test.files))
		if !errors.Is(err, test.want) || (err == nil && !bytes.Equal(got, content)) {
			t.Errorf("case %d: %d bytes, %v, want %v", i, len(got), err, test.want)
		}
	}
}
