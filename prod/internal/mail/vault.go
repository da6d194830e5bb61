package mail

import (
	"context"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hpke"
	"crypto/sha256"
	"errors"
	"fmt"

	"golang.org/x/crypto/argon2"

	"granary/core/lib/aead"
	"granary/core/lib/limit"
	"granary/core/rt"
)

// Argon2id parameters: the second recommended option of RFC 9106. Changing them invalidates all stored
// passwords.
const (
	argonPasses    = 3
	argonMemoryKiB = 64 << 10
	argonLanes     = 4
)

const (
	keySize = 32
	// At most hashConcurrency passwords are hashed at a time, and at most hashQueueMax more may wait.
	hashConcurrency = 4
	hashQueueMax    = 100
)

// errLoginQueueFull means that a login was rejected because the password hashing queue is full.
var errLoginQueueFull = errors.New("too many logins are queued")

// Vault implements mail.Vault with HPKE (RFC 9180) over MLKEM768-X25519, Argon2id and AES-256-GCM.
type Vault struct {
	admitted *limit.Semaphore // running plus queued password hashes
	running  *limit.Semaphore
}

// NewVault returns a Vault. A process needs only one.
func NewVault(env rt.Env) *Vault {
	return &Vault{limit.NewSemaphore(env, hashConcurrency+hashQueueMax), limit.NewSemaphore(env, hashConcurrency)}
}

// derivePrivateKey derives the HPKE key pair from a user's root key.
func derivePrivateKey(root []byte) (hpke.PrivateKey, error) {
	seed, err := hkdf.Key(sha256.New, root, nil, "granary mail key pair", keySize)
	if err != nil {
		return nil, err
	}
	return hpke.MLKEM768X25519().NewPrivateKey(seed)
}

// PublicKey derives the HPKE key pair from a user's root key and returns its public key.
func (*Vault) PublicKey(root []byte) ([]byte, error) {
	private, err := derivePrivateKey(root)
	if err != nil {
		return nil, err
	}
	return private.PublicKey().Bytes(), nil
}

// Wrap encrypts key to a user's public key with HPKE. Unwrap needs the same info.
func (*Vault) Wrap(public, info, key []byte) ([]byte, error) {
	to, err := hpke.MLKEM768X25519().NewPublicKey(public)
	if err != nil {
		return nil, fmt.Errorf("public key: %w", err)
	}
	return hpke.Seal(to, hpke.HKDFSHA256(), hpke.AES256GCM(), info, key)
}

// Unwrap decrypts the output of Wrap with the private key derived from the user's root key.
func (*Vault) Unwrap(root, info, wrapped []byte) ([]byte, error) {
	private, err := derivePrivateKey(root)
	if err != nil {
		return nil, err
	}
	return hpke.Open(private, hpke.HKDFSHA256(), hpke.AES256GCM(), info, wrapped)
}

// DeriveKey derives a key from a password with Argon2id. Calls are queued to bound memory use: the client
// identified by ctx (see package limit) can occupy at most half of the queue, and clients are served in turn.
func (v *Vault) DeriveKey(ctx context.Context, password string, salt []byte) ([]byte, error) {
	client := limit.ClientFrom(ctx)
	if !v.admitted.TryAcquireShare(client, 1) {
		return nil, errLoginQueueFull
	}
	defer v.admitted.Release(client, 1)
	if err := v.running.Acquire(ctx, client); err != nil {
		return nil, err
	}
	defer v.running.Release(client, 1)
	return argon2.IDKey([]byte(password), salt, argonPasses, argonMemoryKiB, argonLanes, keySize), nil
}

// Cipher returns AES-256-GCM with the given key. A key that is not 32 bytes long is an invariant violation.
func (*Vault) Cipher(key []byte) cipher.AEAD { return aead.AESGCM.New(key) }
