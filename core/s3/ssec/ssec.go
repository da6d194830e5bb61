// Package ssec encrypts content under keys that clients keep: S3's server-side encryption with
// customer-provided keys (SSE-C).
//
// A Key comes with a request and is never stored. Without it, sealed content cannot be read, nor changed
// unnoticed. DESIGN.md has the threat model and the reasons.
//
// Everything is a pure function of its arguments, and safe for concurrent use.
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
	// KeySize is the length of a customer's key, in bytes.
	KeySize = 32
	// SaltSize is the length of the salt of a message, in bytes.
	SaltSize = 16
	// Overhead is the growth of a message in bytes: its tag and its salt.
	Overhead = tagSize + SaltSize

	tagSize = 16
)

// ErrOpen means that a message was changed, or was sealed with another key or for another context.
var ErrOpen = errors.New("encrypted content does not open: another key, or changed")

// Key is a customer's key. It prints as a placeholder, so that no log can hold it.
type Key struct{ secret [KeySize]byte }

// New returns the key with these bytes.
func New(secret [KeySize]byte) *Key { return &Key{secret} }

// Format implements fmt.Formatter for every verb.
func (k Key) Format(f fmt.State, _ rune) { io.WriteString(f, "[customer key]") }

// Seal encrypts a message in place and appends its tag and salt; it allocates where message has no room for
// Overhead more bytes. Salt is SaltSize unpredictable bytes, drawn for this message alone, or what Salt
// returns for it. The message opens only for the same context, which is not stored.
func (k *Key) Seal(salt, context, message []byte) []byte {
	sealed := k.aead(salt, context).Seal(message[:0], make([]byte, nonceSize), message, nil)
	return append(sealed, salt...)
}

// Salt derives a salt from context and message, for a message that must be sealed equally each time. Without
// the key the salt reveals nothing.
func (k *Key) Salt(context, message []byte) []byte {
	h := hmac.New(sha256.New, k.secret[:])
	h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(context))))
	h.Write(context)
	h.Write(message)
	return h.Sum(nil)[:SaltSize]
}

// Open decrypts a message of this context, in place.
//
// Errors: ErrOpen; sealed is overwritten then.
func (k *Key) Open(context, sealed []byte) ([]byte, error) {
	if len(sealed) < Overhead {
		return nil, ErrOpen
	}
	body, salt := sealed[:len(sealed)-SaltSize], sealed[len(sealed)-SaltSize:]
	message, err := k.aead(salt, context).Open(body[:0], make([]byte, nonceSize), body, nil)
	if err != nil {
		return nil, ErrOpen
	}
	return message, nil
}

const nonceSize = 12

// aead returns the cipher of one message. Its key is used once, so its nonce is zero.
func (k *Key) aead(salt, context []byte) cipher.AEAD {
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
