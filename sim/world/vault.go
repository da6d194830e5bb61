package world

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"errors"
	"fmt"

	"granary/core/rt"
)

// FakeVault is a fast, deterministic mail.Vault for simulations. It encrypts data and rejects a wrong key or
// wrong associated data, but it is not secure: the public key suffices to unwrap.
type FakeVault struct{}

// nonceSize is the AES-GCM nonce size in bytes.
const nonceSize = 12

// hashValues returns the SHA-256 of the length-prefixed values.
func hashValues(values ...[]byte) []byte {
	h := sha256.New()
	for _, v := range values {
		fmt.Fprintf(h, "%d:%s", len(v), v)
	}
	return h.Sum(nil)
}

// PublicKey returns a hash of root as a stand-in for a public key.
func (FakeVault) PublicKey(root []byte) ([]byte, error) {
	return hashValues([]byte("public"), root), nil
}

// Wrap encrypts key with AES-GCM under a hash of the public key, with info as associated data. The nonce is
// deterministic.
func (v FakeVault) Wrap(public, info, key []byte) ([]byte, error) {
	nonce := hashValues(info, key)[:nonceSize:nonceSize]
	return v.Cipher(hashValues(public)).Seal(nonce, nonce, key, info), nil
}

// Unwrap decrypts a key encrypted by Wrap. It fails if root or info does not match.
func (v FakeVault) Unwrap(root, info, wrapped []byte) ([]byte, error) {
	if len(wrapped) < nonceSize {
		return nil, errors.New("the wrapped key is too short")
	}
	public, _ := v.PublicKey(root)
	return v.Cipher(hashValues(public)).Open(nil, wrapped[:nonceSize], wrapped[nonceSize:], info)
}

// DeriveKey returns a plain SHA-256 of password and salt, without the cost of a real password hash.
func (FakeVault) DeriveKey(_ context.Context, password string, salt []byte) ([]byte, error) {
	return hashValues([]byte(password), salt), nil
}

// Cipher implements mail.Vault: AES-256-GCM.
func (FakeVault) Cipher(key []byte) cipher.AEAD {
	block, err := aes.NewCipher(key)
	if err != nil || len(key) != 32 {
		rt.Break("a key of %d bytes, want 32", len(key))
	}
	gcm, err := cipher.NewGCM(block)
	if err != nil {
		rt.Break("GCM: %v", err)
	}
	return gcm
}
