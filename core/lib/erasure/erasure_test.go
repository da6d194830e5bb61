package erasure_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"math/bits"
	"math/rand/v2"
	"testing"

	"granary/core/lib/erasure"
)

var name = [32]byte{1, 2, 3}

func encode(t testing.TB, content []byte, k, n int) (stored [][]byte, parsed []erasure.Fragment) {
	t.Helper()
	stored, err := erasure.Encode(nil, name, content, k, n)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range stored {
		f, err := erasure.Parse(name, s)
		if err != nil {
			t.Fatal(err)
		}
		parsed = append(parsed, f)
	}
	return stored, parsed
}

// The format is on disk for years, so neither this package nor its library may change it. For k = 2 the parity
// rows are (3, 2) and (2, 3).
func TestStoredFormat(t *testing.T) {
	stored, _ := encode(t, []byte{1, 0, 9, 0, 1}, 2, 4)
	for i, want := range []string{"010009000000050200075a7249a4a5acd402", "000100000000050201d628616520708b5802",
		"03021b0000000502028bd247a13aa145ec02", "020312000000050203ac8a4d19776c9cd002"} {
		if got := hex.EncodeToString(stored[i]); got != want {
			t.Errorf("fragment %d is %s, want %s", i, got, want)
		}
	}
}

// Longer fragments are computed by vector code, which the library chooses by the processor and the shape of the code.
// The digest is that of reedsolomon 1.14.2, which granary 0.4.0 uses.
func TestStoredFormatOfEveryCode(t *testing.T) {
	content := make([]byte, 20_011)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	digest := sha256.New()
	for k := 2; k <= erasure.DataMax; k++ {
		for n := k + 1; n <= 2*k; n++ {
			stored, parsed := encode(t, content, k, n)
			digest.Write(bytes.Join(stored, nil))
			if got, err := erasure.Decode(nil, parsed[n-k:]); err != nil || !bytes.Equal(got, content) {
				t.Errorf("the last %d of %d fragments: wrong content, error %v", k, n, err)
			}
		}
	}

	const want = "126b866580b18c6f90f41005eab313ebfe4fc7e1fdc0086a02070293551d12b2"
	if got := hex.EncodeToString(digest.Sum(nil)); got != want {
		t.Errorf("the digest of all fragments is %s, want %s", got, want)
	}
}

// Any k fragments restore the content, and a fragment does not depend on the number of fragments.
func TestAnyKFragmentsRestoreTheContent(t *testing.T) {
	for k := 2; k <= 4; k++ {
		for _, size := range []int{1, k, 1000, 4099} {
			content := make([]byte, size)
			_, _ = rand.NewChaCha8([32]byte{byte(k)}).Read(content)
			stored, all := encode(t, content, k, 2*k)
			if fewer, _ := encode(t, content, k, k+1); !bytes.Equal(fewer[k], stored[k]) {
				t.Errorf("k = %d, %d bytes: the first parity fragment depends on n", k, size)
			}
			for subset := range uint(1) << len(all) {
				if bits.OnesCount(subset) != k {
					continue
				}
				var chosen []erasure.Fragment
				for i, f := range all {
					if subset>>i&1 == 1 {
						chosen = append(chosen, f)
					}
				}
				if got, err := erasure.Decode(nil, chosen); err != nil || !bytes.Equal(got, content) {
					t.Errorf("k = %d, %d bytes, fragments %b: wrong content, error %v", k, size, subset, err)
				}
			}
		}
	}
}

func TestDamageIsDetected(t *testing.T) {
	stored, _ := encode(t, []byte("some content"), 2, 3)
	if _, err := erasure.Parse([32]byte{4}, stored[0]); !errors.Is(err, erasure.ErrInvalid) {
		t.Errorf("a fragment of another block: %v", err)
	}
	for bit := range 8 * len(stored[2]) {
		damaged := bytes.Clone(stored[2])
		damaged[bit/8] ^= 1 << (bit % 8)
		if _, err := erasure.Parse(name, damaged); !errors.Is(err, erasure.ErrInvalid) {
			t.Errorf("bit %d flipped: %v", bit, err)
		}
	}
}

func TestUnrelatedFragmentsAreRefused(t *testing.T) {
	_, two := encode(t, []byte("some content"), 2, 3)
	_, three := encode(t, []byte("some content"), 3, 4)
	_, shorter := encode(t, []byte("some conten"), 2, 3)
	for i, fragments := range [][]erasure.Fragment{nil, two[:1], two, {two[0], two[0]}, {two[0], three[1]},
		{two[0], shorter[1]}} {
		if _, err := erasure.Decode(nil, fragments); !errors.Is(err, erasure.ErrInvalid) {
			t.Errorf("case %d: %v", i, err)
		}
	}
}

// Parse accepts only what Decode can handle.
//
//fuzz:others
func FuzzParse(f *testing.F) {
	stored, parsed := encode(f, []byte("some content"), 2, 4)
	for _, s := range stored {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if fragment, err := erasure.Parse(name, data); err == nil {
			_, _ = erasure.Decode(nil, []erasure.Fragment{fragment, parsed[3]})
		} else if !errors.Is(err, erasure.ErrInvalid) {
			t.Error(err)
		}
	})
}

func BenchmarkEncode(b *testing.B) {
	content, mem := make([]byte, 1<<20), make([]byte, 2<<20)
	b.SetBytes(int64(len(content)))
	for b.Loop() {
		if _, err := erasure.Encode(mem, name, content, 2, 3); err != nil {
			b.Fatal(err)
		}
	}
}
