// Package encryption implements encryption at rest, so that a node's disks cannot be read without a key that
// is stored elsewhere.
//
// It uses envelope encryption. The operator keeps the master key outside the data directory. The data key
// encrypts the data, and is stored in the data directory and on every block disk, wrapped (encrypted) with the
// master key. Rotating the master key therefore does not rewrite the data.
//
// A ciphertext is Overhead bytes longer than its plaintext:
//
//	salt 8 | nonce 12 | AES-256-GCM of the plaintext | tag 16
//
// Each start chooses a random salt, from which HKDF derives a subkey. A subkey encrypts at most 2^32
// messages, so that random nonces do not collide (NIST SP 800-38D); then a new salt is chosen.
package encryption

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
)

const (
	// SecretSize is the length of a key in bytes.
	SecretSize = 32
	// Overhead is the difference in length between a ciphertext and its plaintext, in bytes.
	Overhead = saltSize + 12 + 16

	saltSize    = 8
	messagesMax = 1 << 32 // messages encrypted per salt
	// cachedSaltsMax is the number of salts for which a Key caches the cipher.
	cachedSaltsMax = 1024
)

// ErrDecrypt means that a ciphertext was modified, or was encrypted with a different key or context.
var ErrDecrypt = errors.New("wrong key, or damaged data")

type salt [saltSize]byte

// Key is a symmetric key for authenticated encryption. It is safe for concurrent use.
type Key struct {
	secret  []byte
	current atomic.Pointer[activeCipher]
	lock    sync.Mutex // serializes updates of ciphers
	ciphers atomic.Pointer[map[salt]cipher.AEAD]
}

// activeCipher is the salt and cipher used for new messages.
type activeCipher struct {
	salt     salt
	aead     cipher.AEAD
	messages atomic.Int64
}

// NewKey returns a Key for a secret of SecretSize bytes.
func NewKey(secret []byte) *Key {
	k := &Key{secret: secret}
	k.ciphers.Store(&map[salt]cipher.AEAD{})
	k.rotateSalt()
	return k
}

// DeriveSubkey returns an independent subkey for the given purpose. It returns nil if k is nil.
func (k *Key) DeriveSubkey(purpose string) *Key {
	if k == nil {
		return nil
	}
	return NewKey(deriveSecret(k.secret, nil, purpose))
}

// deriveSecret derives a secret with HKDF-SHA256.
func deriveSecret(secret, salt []byte, purpose string) []byte {
	derived, err := hkdf.Key(sha256.New, secret, salt, purpose, SecretSize)
	if err != nil {
		panic(err) // unreachable: the length is constant
	}
	return derived
}

// newCipher returns the AES-GCM cipher for a salt.
func (k *Key) newCipher(s salt) cipher.AEAD {
	block, err := aes.NewCipher(deriveSecret(k.secret, s[:], "granary data"))
	if err != nil {
		panic(err) // unreachable: the key size is constant
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		panic(err)
	}
	return aead
}

// rotateSalt chooses a new salt for subsequent messages.
func (k *Key) rotateSalt() *activeCipher {
	w := &activeCipher{}
	rand.Read(w.salt[:])
	w.aead = k.newCipher(w.salt)
	k.current.Store(w)
	return w
}

// Encrypt appends the encryption of plaintext to dst. context is authenticated but not stored, and Decrypt
// needs the same value; it binds the ciphertext to its location. dst and plaintext must not overlap.
func (k *Key) Encrypt(dst, plaintext, context []byte) []byte {
	w := k.current.Load()
	if w.messages.Add(1) > messagesMax {
		w = k.rotateSalt()
	}
	return w.aead.Seal(append(dst, w.salt[:]...), nil, plaintext, context)
}

// Decrypt appends the decryption of ciphertext to dst. The two must not overlap.
//
// Errors: ErrDecrypt, in which case dst is returned unchanged.
func (k *Key) Decrypt(dst, ciphertext, context []byte) ([]byte, error) {
	if len(ciphertext) < Overhead {
		return dst, ErrDecrypt
	}
	s := salt(ciphertext)
	aead, known := (*k.ciphers.Load())[s]
	if !known {
		aead = k.newCipher(s)
	}
	text, err := aead.Open(dst, nil, ciphertext[saltSize:], context)
	if err != nil {
		return dst, ErrDecrypt
	}
	if !known {
		k.cacheCipher(s, aead)
	}
	return text, nil
}

// cacheCipher caches the cipher of a salt for later decryptions.
func (k *Key) cacheCipher(s salt, aead cipher.AEAD) {
	k.lock.Lock()
	defer k.lock.Unlock()
	next := maps.Clone(*k.ciphers.Load())
	if len(next) == cachedSaltsMax {
		clear(next)
	}
	next[s] = aead
	k.ciphers.Store(&next)
}

// DecryptOrZeros is like Decrypt, for data whose checksum is verified later. If decryption fails, it appends
// zeros of the plaintext's length, so that the checksum fails.
func (k *Key) DecryptOrZeros(dst, ciphertext, context []byte) []byte {
	text, err := k.Decrypt(dst, ciphertext, context)
	if err != nil {
		return append(text, make([]byte, max(0, len(ciphertext)-Overhead))...)
	}
	return text
}
