// Package aead names the authenticated ciphers that protect data on a node's own disks. They are interchangeable: both
// have the same sizes of keys, nonces and tags. The package does not choose between them, because the faster one
// depends on the processor.
//
// This package is not public API, and may change at any time.
package aead

import (
	"crypto/aes"
	"crypto/cipher"
	"fmt"

	"golang.org/x/crypto/chacha20poly1305"

	"granary/core/rt"
)

// Sizes that all ciphers share, in bytes.
const (
	KeySize   = 32
	NonceSize = 12
	TagSize   = 16
)

// Cipher identifies an algorithm for authenticated encryption with associated data. The zero value is AESGCM.
type Cipher uint8

// The ciphers.
const (
	// AESGCM is AES-256-GCM (NIST SP 800-38D). It is the faster one on a processor that has instructions for it.
	AESGCM Cipher = iota
	// ChaCha20Poly1305 (RFC 8439) is several times as fast as AESGCM on any other processor.
	ChaCha20Poly1305
)

// String returns the cipher's usual name.
func (c Cipher) String() string {
	switch c {
	case AESGCM:
		return "AES-256-GCM"
	case ChaCha20Poly1305:
		return "ChaCha20-Poly1305"
	}
	return fmt.Sprintf("cipher %d", int(c))
}

// New returns the cipher with a key of KeySize bytes. The caller must never encrypt two messages with the same key and
// nonce. Another key size, or an unknown cipher, is a broken invariant.
func (c Cipher) New(key []byte) cipher.AEAD {
	var keyed cipher.AEAD
	var err error
	switch c {
	case AESGCM:
		keyed, err = newAESGCM(key)
	case ChaCha20Poly1305:
		keyed, err = chacha20poly1305.New(key)
	}
	if keyed == nil || len(key) != KeySize {
		rt.Break("%v with a key of %d bytes: %v", c, len(key), err)
	}
	return keyed
}

func newAESGCM(key []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}
