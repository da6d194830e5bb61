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

// Vault is a mail.Vault that is fast and draws no random numbers. It hides the text, and fails on a wrong key
// or wrong associated data. It is not secure: the public key is enough to unwrap.
type Vault struct{}

// nonceSize is that of AES-GCM.
const nonceSize = 12

// digest hashes a list of values.
func digest(values ...[]byte) []byte {
	h := sha256.New()
	for _, v := range values {
		fmt.Fprintf(h, "%d:%s", len(v), v)
	}
	return h.Sum(nil)
}

// PublicKey implements mail.Vault.
func (Vault) PublicKey(root []byte) ([]byte, error) { return digest([]byte("public"), root), nil }

// Wrap implements mail.Vault.
func (v Vault) Wrap(public, info, key []byte) ([]byte, error) {
	nonce := digest(info, key)[:nonceSize:nonceSize]
	return v.Cipher(digest(public)).Seal(nonce, nonce, key, info), nil
}

// Unwrap implements mail.Vault.
func (v Vault) Unwrap(root, info, wrapped []byte) ([]byte, error) {
	if len(wrapped) < nonceSize {
		return nil, errors.New("the wrapped key is too short")
	}
	public, _ := v.PublicKey(root)
	return v.Cipher(digest(public)).Open(nil, wrapped[:nonceSize], wrapped[nonceSize:], info)
}

// Stretch implements mail.Vault.
func (Vault) Stretch(_ context.Context, password string, salt []byte) ([]byte, error) {
	return digest([]byte(password), salt), nil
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
