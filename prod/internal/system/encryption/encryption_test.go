package encryption

import (
	"bytes"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"granary/core/lib/aead"
	"granary/sim/testtier"
)

// TestKey checks that a ciphertext decrypts only with its key and context and only if unmodified, including
// after a restart.
func TestKey(t *testing.T) { forEachCipher(t, testKey) }

func forEachCipher(t *testing.T, test func(*testing.T, aead.Cipher)) {
	for c := range aead.Cipher(len(subkeyPurposes)) {
		t.Run(c.String(), func(t *testing.T) { test(t, c) })
	}
}

func testKey(t *testing.T, chosen aead.Cipher) {
	secret, context := bytes.Repeat([]byte{7}, SecretSize), []byte("here")
	k := NewKey(secret)
	for _, text := range [][]byte{{}, []byte("text"), make([]byte, 100_000)} {
		encrypted := k.EncryptWith(chosen, []byte("before"), text, context)[len("before"):]
		if len(encrypted) != len(text)+Overhead {
			t.Errorf("%d bytes became %d", len(text), len(encrypted))
		}
		changed := bytes.Clone(encrypted)
		changed[len(changed)/2] ^= 1
		for name, c := range map[string]struct {
			key                *Key
			encrypted, context []byte
			ok                 bool
		}{
			"same key":        {key: k, encrypted: encrypted, context: context, ok: true},
			"after a restart": {key: NewKey(secret), encrypted: encrypted, context: context, ok: true},
			"other key":       {key: NewKey(make([]byte, SecretSize)), encrypted: encrypted, context: context},
			"other purpose":   {key: k.DeriveSubkey("another purpose"), encrypted: encrypted, context: context},
			"other context":   {key: k, encrypted: encrypted, context: []byte("there")},
			"changed":         {key: k, encrypted: changed, context: context},
			"cut":             {key: k, encrypted: encrypted[:len(encrypted)-1], context: context},
			"too short":       {key: k, encrypted: encrypted[:Overhead-1], context: context},
		} {
			got, err := c.key.Decrypt([]byte("before"), c.encrypted, c.context)
			want := "before"
			if c.ok {
				want += string(text)
			}
			if string(got) != want || errors.Is(err, ErrDecrypt) == c.ok {
				t.Errorf("%s, %d bytes: got %d, %v", name, len(text), len(got), err)
			}
		}
	}
}

// TestStoredMessages checks that one key reads messages of both ciphers. They were written with Python's cryptography
// package, following docs/reference/disk-format.md.
func TestStoredMessages(t *testing.T) {
	k := NewKey(bytes.Repeat([]byte{7}, SecretSize))
	for c, stored := range map[aead.Cipher]string{
		aead.AESGCM:           "0101010101010101000102030405060708090a0bfe4c528a40a3cc6b941c34e15bd5862d42595bc8",
		aead.ChaCha20Poly1305: "0202020202020202000102030405060708090a0b3a84898e76fef2215eb0dc2ac1b432c40c6c11e7",
	} {
		message, _ := hex.DecodeString(stored)
		if got, err := k.Decrypt(nil, message, []byte("here")); string(got) != "text" || err != nil {
			t.Errorf("%v: %q, %v", c, got, err)
		}

		// A new message has the cipher that was asked for, and a nonce of its own.
		first := k.EncryptWith(c, nil, nil, nil)
		nonce, tag := first[saltSize:saltSize+aead.NonceSize], first[saltSize+aead.NonceSize:]
		if _, err := k.newCipher(c, salt(first)).Open(nil, nonce, tag, nil); err != nil {
			t.Errorf("%v: a new message: %v", c, err)
		}
		if bytes.Equal(first, k.EncryptWith(c, nil, nil, nil)) {
			t.Errorf("%v: a nonce was repeated", c)
		}
	}
}

// TestSalts checks that the salt changes at each start and after 2^32 messages, and that the cipher cache is
// bounded.
func TestSalts(t *testing.T) { forEachCipher(t, testSalts) }

func testSalts(t *testing.T, chosen aead.Cipher) {
	secret, seen := make([]byte, SecretSize), map[salt]bool{}
	reader := NewKey(secret)
	check := func(k *Key, fresh bool) {
		t.Helper()
		encrypted := k.EncryptWith(chosen, nil, []byte("text"), nil)
		if s := salt(encrypted); seen[s] == fresh {
			t.Errorf("salt %x: new %v, want %v", s, !seen[s], fresh)
		}
		seen[salt(encrypted)] = true
		if _, err := reader.Decrypt(nil, encrypted, nil); err != nil {
			t.Error(err)
		}
	}
	k := NewKey(secret)
	check(k, true)
	check(k, false)
	k.current[chosen].Load().messages.Store(messagesMax - 1)
	check(k, false)
	check(k, true)
	for range 2 * cachedSaltsMax {
		check(NewKey(secret), true)
	}
	if n := len(*reader.ciphers.Load()); n == 0 || n > cachedSaltsMax {
		t.Errorf("%d ciphers are remembered", n)
	}
}

func TestReadKeys(t *testing.T) {
	a, b := GenerateMasterKey(), GenerateMasterKey()
	for _, c := range []struct {
		content string
		mode    os.FileMode
		want    int // keys
	}{
		{content: a, mode: 0o600, want: 1},
		{content: a + "\n", mode: 0o440, want: 1},
		{content: a + "\n" + b + "\n", mode: 0o600, want: 2},
		{content: "", mode: 0o600, want: 0},
		{content: a[1:], mode: 0o600, want: 0},
		{content: a + a, mode: 0o600, want: 0},
		{content: strings.Repeat(a+"\n", 17), mode: 0o600, want: 0},
		{content: a, mode: 0o604, want: 0},
	} {
		path := filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(path, []byte(c.content), c.mode); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(path, c.mode); err != nil {
			t.Fatal(err)
		}
		keys, err := ReadKeyFile(path)
		if (len(keys) != c.want && err == nil) || errors.Is(err, ErrKeyFile) != (c.want == 0) {
			t.Errorf("%.20q, mode %04o: %d keys, %v, want %d", c.content, c.mode, len(keys), err, c.want)
		}
	}
}

func BenchmarkKey(b *testing.B) {
	k := NewKey(make([]byte, SecretSize))
	for name, size := range map[string]int{"200B": 200, "64KiB": 64 << 10} {
		text, dst := make([]byte, size), make([]byte, 0, size+Overhead)
		encrypted := k.EncryptWith(FastestCipher(), nil, text, nil)
		b.Run("Encrypt/"+name, func(b *testing.B) {
			b.SetBytes(int64(size))
			for b.Loop() {
				k.EncryptWith(FastestCipher(), dst, text, nil)
			}
		})
		b.Run("Decrypt/"+name, func(b *testing.B) {
			b.SetBytes(int64(size))
			for b.Loop() {
				if _, err := k.Decrypt(dst, encrypted, nil); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// TestSeal checks that only the right passphrase decrypts a sealed message, and that any modification is
// detected.
func TestSeal(t *testing.T) {
	testtier.SkipSlow(t)
	const word = "correct horse"
	text, err := EncryptWithPassphrase([]byte("secret"), word)
	if err != nil || bytes.Contains(text, []byte("secret")) {
		t.Fatalf("%q, %v", text, err)
	}
	if got, err := DecryptWithPassphrase(text, word); string(got) != "secret" || err != nil {
		t.Errorf("%q, %v", got, err)
	}
	if _, err := DecryptWithPassphrase(text, "wrong horse!"); !errors.Is(err, ErrDecrypt) {
		t.Errorf("another passphrase: %v", err)
	}
	for _, at := range []int{0, len(sealedHeader), len(text) - 1} {
		damaged := bytes.Clone(text)
		damaged[at] ^= 1
		if _, err := DecryptWithPassphrase(damaged, word); !errors.Is(err, ErrDecrypt) {
			t.Errorf("byte %d changed: %v", at, err)
		}
	}
	if _, err := DecryptWithPassphrase(text[:20], word); !errors.Is(err, ErrDecrypt) {
		t.Errorf("cut off: %v", err)
	}
	if _, err := EncryptWithPassphrase(nil, "short"); err == nil {
		t.Error("a short passphrase is accepted")
	}
}
