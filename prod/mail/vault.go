package mail

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hpke"
	"crypto/sha256"
	"errors"
	"fmt"

	"golang.org/x/crypto/argon2"

	"granary/core/lib/limit"
	"granary/core/rt"
)

// Parameters of Argon2id, the second choice of RFC 9106. Stored passwords depend on them.
const (
	stretchPasses = 3
	stretchKiB    = 64 << 10
	stretchLanes  = 4
)

const (
	keySize = 32
	// runningMax passwords are stretched at a time, and waitingMax more may wait.
	runningMax = 4
	waitingMax = 100
)

// errLoginsWait refuses a login that would wait too long.
var errLoginsWait = errors.New("too many logins wait")

// Vault implements mail.Vault: HPKE (RFC 9180) with MLKEM768-X25519, Argon2id and AES-256-GCM.
type Vault struct {
	admitted *limit.Semaphore // running and waiting
	running  *limit.Semaphore
}

// NewVault returns a Vault. A process needs one.
func NewVault(env rt.Env) *Vault {
	return &Vault{limit.NewSemaphore(env, runningMax+waitingMax), limit.NewSemaphore(env, runningMax)}
}

// privateKey derives the key pair of a root.
func privateKey(root []byte) (hpke.PrivateKey, error) {
	seed, err := hkdf.Key(sha256.New, root, nil, "granary mail key pair", keySize)
	if err != nil {
		return nil, err
	}
	return hpke.MLKEM768X25519().NewPrivateKey(seed)
}

// PublicKey implements mail.Vault.
func (*Vault) PublicKey(root []byte) ([]byte, error) {
	private, err := privateKey(root)
	if err != nil {
		return nil, err
	}
	return private.PublicKey().Bytes(), nil
}

// Wrap implements mail.Vault.
func (*Vault) Wrap(public, info, key []byte) ([]byte, error) {
	to, err := hpke.MLKEM768X25519().NewPublicKey(public)
	if err != nil {
		return nil, fmt.Errorf("public key: %w", err)
	}
	return hpke.Seal(to, hpke.HKDFSHA256(), hpke.AES256GCM(), info, key)
}

// Unwrap implements mail.Vault.
func (*Vault) Unwrap(root, info, wrapped []byte) ([]byte, error) {
	private, err := privateKey(root)
	if err != nil {
		return nil, err
	}
	return hpke.Open(private, hpke.HKDFSHA256(), hpke.AES256GCM(), info, wrapped)
}

// Stretch implements mail.Vault. The client of ctx (package fair) gets half of the queue at most, and clients
// take turns.
func (v *Vault) Stretch(ctx context.Context, password string, salt []byte) ([]byte, error) {
	client := limit.Of(ctx)
	if !v.admitted.TryShare(client, 1) {
		return nil, errLoginsWait
	}
	defer v.admitted.Release(client, 1)
	if err := v.running.Acquire(ctx, client); err != nil {
		return nil, err
	}
	defer v.running.Release(client, 1)
	return argon2.IDKey([]byte(password), salt, stretchPasses, stretchKiB, stretchLanes, keySize), nil
}

// Cipher implements mail.Vault.
func (*Vault) Cipher(key []byte) cipher.AEAD {
	block, err := aes.NewCipher(key)
	if err != nil || len(key) != keySize {
		rt.Break("mail: a key has %d bytes, want %d", len(key), keySize)
	}
	gcm, err := cipher.NewGCM(block)
	if err != nil {
		rt.Break("mail: %v", err)
	}
	return gcm
}
