package ssec

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

var testKey = NewKey([KeySize]byte([]byte("0123456789abcdef0123456789abcdef")))

// TestKnownAnswer pins the stored format. The expected value was computed independently in Python: HKDF with
// SHA-256, then AES-256-GCM with a zero nonce.
func TestKnownAnswer(t *testing.T) {
	salt := []byte("salt of 16 bytes")
	got := hex.EncodeToString(testKey.Seal(salt, []byte("context"), []byte("plain text")))
	const want = "43101a78902e443446b024faca68fd83c26cdb4a417578a1a6f3" +
		"73616c74206f66203136206279746573"
	if got != want {
		t.Errorf("sealed %s, want %s", got, want)
	}
}

// TestRoundTrip checks that every message decrypts in place with its own key and context, and fails with any
// other key, context or flipped bit.
func TestRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		message := rapid.SliceOfN(rapid.Byte(), 0, 200).Draw(t, "message")
		context := rapid.SliceOfN(rapid.Byte(), 0, 50).Draw(t, "context")
		salt := testKey.DeriveSalt(context, message)
		sealed := testKey.Seal(salt, context, bytes.Clone(message))
		if len(sealed) != len(message)+Overhead {
			t.Fatalf("%d bytes became %d", len(message), len(sealed))
		}
		got, err := testKey.Open(context, bytes.Clone(sealed))
		if err != nil || !bytes.Equal(got, message) {
			t.Fatalf("opened %x of %x: %v", got, message, err)
		}
		whole, changed := bytes.Clone(sealed), bytes.Clone(sealed)
		changed[rapid.IntRange(0, len(changed)-1).Draw(t, "byte")] ^= 1 << rapid.IntRange(0, 7).Draw(t, "bit")
		for what, open := range map[string]func() ([]byte, error){
			"changed":         func() ([]byte, error) { return testKey.Open(context, changed) },
			"cut":             func() ([]byte, error) { return testKey.Open(context, sealed[1:]) },
			"another context": func() ([]byte, error) { return testKey.Open(append(context, 0), sealed) },
			"another key":     func() ([]byte, error) { return NewKey([KeySize]byte{}).Open(context, sealed) },
		} {
			copy(sealed, whole)
			if _, err := open(); !errors.Is(err, ErrOpen) {
				t.Errorf("%s: %v", what, err)
			}
		}
	})
}

// TestKeyIsNotPrinted checks that no format verb reveals the key.
func TestKeyIsNotPrinted(t *testing.T) {
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x", "%d"} {
		for _, v := range []any{testKey, *testKey, struct{ K *Key }{testKey}} {
			text := fmt.Sprintf(verb, v)
			if strings.Contains(text, "0123456789") || strings.Contains(text, "48 49 50") ||
				strings.Contains(text, "30313233") || strings.Contains(text, "0x30, 0x31") {
				t.Errorf("%s of %T: %s", verb, v, text)
			}
		}
	}
}

// BenchmarkSeal measures what a MiB costs.
func BenchmarkSeal(b *testing.B) {
	message, salt := make([]byte, 1<<20, 1<<20+Overhead), make([]byte, SaltSize)
	b.SetBytes(int64(len(message)))
	for b.Loop() {
		testKey.Seal(salt, nil, message)
	}
}

// BenchmarkOpen measures what a MiB costs.
func BenchmarkOpen(b *testing.B) {
	sealed := testKey.Seal(make([]byte, SaltSize), nil, make([]byte, 1<<20))
	work := make([]byte, len(sealed))
	b.SetBytes(1 << 20)
	for b.Loop() {
		copy(work, sealed)
		if _, err := testKey.Open(nil, work); err != nil {
			b.Fatal(err)
		}
	}
}

// TestDerivedSalts checks that a derived salt depends on the key, the context and the message, and on nothing else.
func TestDerivedSalts(t *testing.T) {
	salt := func(k *Key, context, message string) string {
		return string(k.DeriveSalt([]byte(context), []byte(message)))
	}
	first := salt(testKey, "ab", "c")
	for what, other := range map[string]string{
		"nothing":      salt(testKey, "ab", "c"),
		"the key":      salt(NewKey([KeySize]byte{}), "ab", "c"),
		"the context":  salt(testKey, "aB", "c"),
		"the message":  salt(testKey, "ab", "C"),
		"the boundary": salt(testKey, "a", "bc"),
	} {
		if same := other == first; same != (what == "nothing") {
			t.Errorf("%s has changed, and the salt is the same: %v", what, same)
		}
	}
}
