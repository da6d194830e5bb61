package tcp

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"granary/prod/internal/system/encryption"
)

func TestKeyIsKept(t *testing.T) {
	path := filepath.Join(t.TempDir(), "node.key")
	first, err := LoadOrCreateNodeKey(path, nil)
	if err != nil {
		t.Fatal(err)
	}
	if first.Seed == [32]byte{} {
		t.Error("the key is zero")
	}
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if mode := info.Mode().Perm(); mode != 0o600 {
		t.Errorf("mode %04o, want 0600", mode)
	}
	again, err := LoadOrCreateNodeKey(path, nil)
	if err != nil || again != first {
		t.Errorf("loaded %t the same key, %v", again == first, err)
	}
	other, err := LoadOrCreateNodeKey(filepath.Join(t.TempDir(), "node.key"), nil)
	if err != nil || other == first {
		t.Errorf("two nodes have one key: %t, %v", other == first, err)
	}
}

// An unusable key file is an error. Generating a new key instead would change the node's identity.
func TestBadKeysAreRefused(t *testing.T) {
	good := filepath.Join(t.TempDir(), "good")
	if _, err := LoadOrCreateNodeKey(good, nil); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(good)
	if err != nil {
		t.Fatal(err)
	}
	for name, tt := range map[string]struct {
		content []byte
		mode    os.FileMode
	}{
		"empty":    {content: nil, mode: 0o600},
		"text":     {content: []byte("secret"), mode: 0o600},
		"cut":      {content: content[:len(content)/2], mode: 0o600},
		"damaged":  {content: bytes.Replace(content, []byte("MC4C"), []byte("MD4C"), 1), mode: 0o600},
		"readable": {content: content, mode: 0o640},
	} {
		path := filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(path, tt.content, tt.mode); err != nil {
			t.Fatal(err)
		}
		if id, err := LoadOrCreateNodeKey(path, nil); err == nil {
			t.Errorf("%s: loaded %v", name, NodeIDOf(id))
		}
		if now, err := os.ReadFile(path); err != nil || !bytes.Equal(now, tt.content) {
			t.Errorf("%s: the file was changed", name)
		}
	}
}

// TestEncryptedKey checks that a plaintext key placed in an encrypted data directory is kept as the node's
// key and rewritten in encrypted form.
func TestEncryptedKey(t *testing.T) {
	path, under := filepath.Join(t.TempDir(), "node.key"), encryption.NewKey(make([]byte, encryption.SecretSize))
	first, err := LoadOrCreateNodeKey(path, nil)
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if id, err := LoadOrCreateNodeKey(path, under); err != nil || id != first {
			t.Errorf("the node has another key: %v", err)
		}
		if _, err := LoadNodeKey(path, nil); err == nil {
			t.Error("the file is still plain")
		}
	}
	if _, err := LoadOrCreateNodeKey(path, under.DeriveSubkey("something else")); err == nil {
		t.Error("another key decrypts it")
	}
}
