// Package encryption implements encryption at rest, so that a node's disks cannot be read without a key that
// is stored elsewhere.
//
// It uses envelope encryption. The operator keeps the master key outside the data directory. The data key
// encrypts the data, and is stored in the data directory and on every block disk, wrapped (encrypted) with the
// master key. Rotating the master key therefore does not rewrite the data.
//
// A ciphertext is Overhead bytes longer than its plaintext:
//
//	salt 8 | nonce 12 | encrypted plaintext | tag 16
//
// Each start chooses a random salt for each cipher, from which HKDF derives a subkey. A subkey encrypts at most 2^32
// messages, so that random nonces of 96 bits do not collide (NIST SP 800-38D); then a new salt is chosen.
//
// The writer chooses the cipher of each message: AES-256-GCM, or ChaCha20-Poly1305. A message does not name it, because
// the format had no spare bit when the second one was added. The reader tries both on the first message with a salt,
// and the tag shows which is right. The ciphers never share a subkey.
package encryption

import (
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"granary/core/lib/aead"
)

const (
	// SecretSize is the length of a key in bytes.
	SecretSize = aead.KeySize
	// Overhead is the difference in length between a ciphertext and its plaintext, in bytes.
	Overhead = saltSize + aead.NonceSize + aead.TagSize

	saltSize    = 8
	messagesMax = 1 << 32 // messages encrypted per salt
	// cachedSaltsMax is the number of salts for which a Key caches the cipher.
	cachedSaltsMax = 1024
)

// ErrDecrypt means that a ciphertext was modified, or was encrypted with a different key or context.
var ErrDecrypt = errors.New("wrong key, or damaged data")

type salt [saltSize]byte

// The HKDF contexts of the ciphers' subkeys.
const (
	aesPurpose    = "granary data"
	chachaPurpose = "granary data chacha20-poly1305"
)

var subkeyPurposes = [...]string{aead.AESGCM: aesPurpose, aead.ChaCha20Poly1305: chachaPurpose}

// Key is a symmetric key for authenticated encryption. It is safe for concurrent use.
type Key struct {
	secret  []byte
	current [len(subkeyPurposes)]atomic.Pointer[activeCipher] // by cipher; nil until its first message
	lock    sync.Mutex                                        // serializes updates of ciphers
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

// newCipher returns a cipher with the subkey for a salt.
func (k *Key) newCipher(c aead.Cipher, s salt) cipher.AEAD {
	return c.New(deriveSecret(k.secret, s[:], subkeyPurposes[c]))
}

// rotateSalt chooses a new salt for the subsequent messages of a cipher. The caller may use it for one message.
func (k *Key) rotateSalt(c aead.Cipher) *activeCipher {
	w := &activeCipher{}
	rand.Read(w.salt[:])
	w.aead = k.newCipher(c, w.salt)
	w.messages.Store(1)
	k.current[c].Store(w)
	return w
}

// Encrypt is EncryptWith for AES-GCM, which every version of granary can read. It suits keys and other small messages.
func (k *Key) Encrypt(dst, plaintext, context []byte) []byte {
	return k.EncryptWith(aead.AESGCM, dst, plaintext, context)
}

// EncryptWith appends the encryption of plaintext to dst. context is authenticated but not stored, and Decrypt
// needs the same value; it binds the ciphertext to its location. dst and plaintext must not overlap.
func (k *Key) EncryptWith(c aead.Cipher, dst, plaintext, context []byte) []byte {
	w := k.current[c].Load()
	if w == nil || w.messages.Add(1) > messagesMax {
		w = k.rotateSalt(c)
	}

	dst = append(slices.Grow(dst, len(plaintext)+Overhead), w.salt[:]...)
	nonce := dst[len(dst) : len(dst)+aead.NonceSize]
	rand.Read(nonce)
	return w.aead.Seal(dst[:len(dst)+len(nonce)], nonce, plaintext, context)
}

// Decrypt appends the decryption of ciphertext to dst, whichever cipher has encrypted it. The two must not overlap.
//
// Errors: ErrDecrypt, in which case dst is returned unchanged.
func (k *Key) Decrypt(dst, ciphertext, context []byte) ([]byte, error) {
	if len(ciphertext) < Overhead {
		return dst, ErrDecrypt
	}
	s := salt(ciphertext)
	nonce := ciphertext[saltSize : saltSize+aead.NonceSize]
	sealed := ciphertext[saltSize+aead.NonceSize:]

	if cached, isKnown := (*k.ciphers.Load())[s]; isKnown {
		if text, err := cached.Open(dst, nonce, sealed, context); err == nil {
			return text, nil
		}
	}
	for c := range aead.Cipher(len(subkeyPurposes)) {
		candidate := k.newCipher(c, s)
		if text, err := candidate.Open(dst, nonce, sealed, context); err == nil {
			k.cacheCipher(s, candidate)
			return text, nil
		}
	}
	return dst, ErrDecrypt
}

// cacheCipher caches the cipher of a salt for later decryptions.
func (k *Key) cacheCipher(s salt, keyed cipher.AEAD) {
	k.lock.Lock()
	defer k.lock.Unlock()
	next := maps.Clone(*k.ciphers.Load())
	if len(next) == cachedSaltsMax {
		clear(next)
	}
	next[s] = keyed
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
