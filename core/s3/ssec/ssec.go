// Package ssec implements S3's server-side encryption with customer-provided keys (SSE-C).
//
// A Key is supplied with each request and is never stored. Without it, encrypted content can be neither read
// nor modified undetected. DESIGN.md describes the threat model and the rationale.
//
// All functions are pure and safe for concurrent use.
//
// This package is not public API, and may change at any time.
package ssec

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"granary/core/rt"
)

const (
	// KeySize is the length of a customer-provided key, in bytes.
	KeySize = 32
	// SaltSize is the length of the salt of a message, in bytes.
	SaltSize = 16
	// Overhead is the number of bytes that Seal adds to a message: the authentication tag and the salt.
	Overhead = tagSize + SaltSize

	tagSize = 16
)

// ErrOpen means that a message was modified, or was sealed with a different key or context.
var ErrOpen = errors.New("decryption failed: wrong key or modified content")

// Key is a customer-provided encryption key. It prints as a placeholder, so that it cannot leak into logs.
type Key struct{ secret [KeySize]byte }

// NewKey returns the Key with the given secret bytes.
func NewKey(secret [KeySize]byte) *Key { return &Key{secret} }

// Format implements fmt.Formatter, printing a placeholder for every verb.
func (k Key) Format(f fmt.State, _ rune) { io.WriteString(f, "[customer key]") }

// Seal encrypts a message in place and appends its tag and salt. It allocates if message lacks the capacity
// for Overhead more bytes. salt must be SaltSize unpredictable bytes used only for this message, or the
// result of DeriveSalt for it. Decryption requires the same context, which is not stored.
func (k *Key) Seal(salt, context, message []byte) []byte {
	sealed := k.messageCipher(salt, context).Seal(message[:0], make([]byte, nonceSize), message, nil)
	return append(sealed, salt...)
}

// DeriveSalt derives a salt from the context and message, for a message whose ciphertext must be
// deterministic. Without the key, the salt reveals no information about the message.
func (k *Key) DeriveSalt(context, message []byte) []byte {
	h := hmac.New(sha256.New, k.secret[:])
	h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(context))))
	h.Write(context)
	h.Write(message)
	return h.Sum(nil)[:SaltSize]
}

// Open authenticates and decrypts a message in place, given the context with which it was sealed.
//
// Errors: ErrOpen, in which case sealed may have been overwritten.
func (k *Key) Open(context, sealed []byte) ([]byte, error) {
	if len(sealed) < Overhead {
		return nil, ErrOpen
	}
	body, salt := sealed[:len(sealed)-SaltSize], sealed[len(sealed)-SaltSize:]
	message, err := k.messageCipher(salt, context).Open(body[:0], make([]byte, nonceSize), body, nil)
	if err != nil {
		return nil, ErrOpen
	}
	return message, nil
}

const nonceSize = 12

// messageCipher returns the AES-GCM cipher for one message. Each derived key is used only once, so a zero
// nonce is safe.
func (k *Key) messageCipher(salt, context []byte) cipher.AEAD {
	key, err := hkdf.Key(sha256.New, k.secret[:], salt, "granary SSE-C 1 "+string(context), KeySize)
	if err != nil {
		rt.Break("ssec: derive the key of a message: %v", err)
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		rt.Break("ssec: %v", err)
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		rt.Break("ssec: %v", err)
	}
	return aead
}
