package tcp

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"granary/core/lib/rpc"
	"granary/prod/durable"
	"granary/prod/encryption"
	"granary/prod/point"
)

// The PEM types of the key file: PKCS #8, plain or encrypted by package encryption.
const (
	keyType          = "PRIVATE KEY"
	encryptedKeyType = "GRANARY ENCRYPTED KEY"
)

// LoadOrCreateKey reads the node's key at path. If there is no such file, it stores a new key there before it
// returns. The file is private to its owner; one that others can read is refused. If under is not nil, the
// file is encrypted with it. A plain one, which the operator has put there, is replaced.
func LoadOrCreateKey(path string, under *encryption.Key) (rpc.Identity, error) {
	id, plain, err := loadKey(path, under)
	switch {
	case err == nil && (!plain || under == nil):
		// The last start may have ended between rename and sync.
		return id, durable.SyncFolder(filepath.Dir(path))
	case errors.Is(err, fs.ErrNotExist):
		rand.Read(id.Seed[:])
	case err != nil:
		return id, err
	}
	if err := storeKey(path, id, under); err != nil {
		return rpc.Identity{}, fmt.Errorf("tcp: store node key: %w", err)
	}
	return LoadKey(path, under)
}

// LoadKey reads the node's key at path, which may be encrypted with under. One that others can read is
// refused.
func LoadKey(path string, under *encryption.Key) (rpc.Identity, error) {
	id, _, err := loadKey(path, under)
	return id, err
}

// loadKey is LoadKey. It also reports whether the file is plain.
func loadKey(path string, under *encryption.Key) (id rpc.Identity, plain bool, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return id, false, fmt.Errorf("tcp: node key: %w", err)
	}
	if mode := info.Mode().Perm(); mode&0o077 != 0 {
		return id, false, fmt.Errorf("tcp: node key %s: others may read it (mode %04o); chmod 600 it", path,
			mode)
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		return id, false, fmt.Errorf("tcp: node key: %w", err)
	}
	block, _ := pem.Decode(raw)
	if block == nil || block.Type != keyType && block.Type != encryptedKeyType {
		return id, false, fmt.Errorf("tcp: node key %s: not a PEM file with a %q", path, keyType)
	}
	der := block.Bytes
	if plain = block.Type == keyType; !plain {
		if under == nil {
			return id, false, fmt.Errorf("tcp: node key %s: it is encrypted, and the folder has no file "+
				"ENCRYPTION: put that back", path)
		}
		if der, err = under.For(keyPurpose).Decrypt(nil, der, nil); err != nil {
			return id, false, fmt.Errorf("tcp: node key %s: %w", path, err)
		}
	}
	parsed, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return id, false, fmt.Errorf("tcp: node key %s: %w", path, err)
	}
	key, ok := parsed.(ed25519.PrivateKey)
	if !ok {
		return id, false, fmt.Errorf("tcp: node key %s: a %T, want Ed25519", path, parsed)
	}
	copy(id.Seed[:], key.Seed())
	return id, plain, nil
}

// keyPurpose separates the encryption of the node's key from that of other data.
const keyPurpose = "node key"

func storeKey(path string, id rpc.Identity, under *encryption.Key) error {
	der, err := x509.MarshalPKCS8PrivateKey(ed25519.NewKeyFromSeed(id.Seed[:]))
	if err != nil {
		return err
	}
	block := &pem.Block{Type: keyType, Bytes: der}
	if under != nil {
		block = &pem.Block{Type: encryptedKeyType, Bytes: under.For(keyPurpose).Encrypt(nil, der, nil)}
	}
	return durable.Write(path, pem.EncodeToMemory(block),
		func(step string) error { return point.Pass("tcp/key-" + step) })
}
