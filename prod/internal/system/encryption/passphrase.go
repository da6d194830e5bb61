package encryption

import (
	"crypto/rand"
	"fmt"

	"golang.org/x/crypto/argon2"
)

// sealedHeader starts a message encrypted with a passphrase:
//
//	sealedHeader | salt 16 | output of Encrypt
//
// The key is derived from the passphrase and the salt with Argon2id.
const sealedHeader = "granary sealed 1\n"

const (
	passSaltSize = 16
	// Argon2id cost parameters. Source: RFC 9106, section 4, the second recommended option.
	passTime    = 3
	passMemory  = 64 << 10
	passThreads = 4
)

// PassphraseMin is the minimum length of a passphrase, in bytes.
const PassphraseMin = 12

func passphraseKey(passphrase string, salt []byte) *Key {
	return NewKey(argon2.IDKey([]byte(passphrase), salt, passTime, passMemory, passThreads, SecretSize))
}

// EncryptWithPassphrase encrypts text with a passphrase. Unseal decrypts the result.
func EncryptWithPassphrase(text []byte, passphrase string) ([]byte, error) {
	if len(passphrase) < PassphraseMin {
		return nil, fmt.Errorf("the passphrase has %d bytes, but needs at least %d", len(passphrase), PassphraseMin)
	}
	salt := make([]byte, passSaltSize)
	rand.Read(salt)
	out := append([]byte(sealedHeader), salt...)
	return passphraseKey(passphrase, salt).Encrypt(out, text, []byte(sealedHeader)), nil
}

// DecryptWithPassphrase decrypts the output of Seal.
//
// Errors: ErrDecrypt.
func DecryptWithPassphrase(text []byte, passphrase string) ([]byte, error) {
	head := len(sealedHeader) + passSaltSize
	if len(text) < head || string(text[:len(sealedHeader)]) != sealedHeader {
		return nil, fmt.Errorf("%w: it does not begin with %q", ErrDecrypt, sealedHeader)
	}
	return passphraseKey(passphrase, text[len(sealedHeader):head]).Decrypt(nil, text[head:], []byte(sealedHeader))
}
