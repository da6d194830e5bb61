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

// Vault is a fast, deterministic mail.Vault for simulations. It encrypts data and rejects a wrong key or
// wrong associated data, but it is not secure: the public key suffices to unwrap.
type Vault struct{}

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

// PublicKey implements mail.Vault.
func (Vault) PublicKey(root []byte) ([]byte, error) { return hashValues([]byte("public"), root), nil }

// Wrap implements mail.Vault.
func (v Vault) Wrap(public, info, key []byte) ([]byte, error) {
	nonce := hashValues(info, key)[:nonceSize:nonceSize]
	return v.Cipher(hashValues(public)).Seal(nonce, nonce, key, info), nil
}

// Unwrap implements mail.Vault.
func (v Vault) Unwrap(root, info, wrapped []byte) ([]byte, error) {
	if len(wrapped) < nonceSize {
		return nil, errors.New("the wrapped key is too short")
	}
	public, _ := v.PublicKey(root)
	return v.Cipher(hashValues(public)).Open(nil, wrapped[:nonceSize], wrapped[nonceSize:], info)
}

// DeriveKey implements mail.Vault.
func (Vault) DeriveKey(_ context.Context, password string, salt []byte) ([]byte, error) {
	return hashValues([]byte(password), salt), nil
}

// Cipher implements mail.Vault: AES-256-GCM.
func (Vault) Cipher(key []byte) cipher.AEAD {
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
