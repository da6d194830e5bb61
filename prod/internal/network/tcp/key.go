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
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/encryption"
	"granary/prod/internal/system/failpoint"
)

// PEM block types of the key file, which holds a PKCS #8 key, optionally encrypted with package encryption.
const (
	keyType          = "PRIVATE KEY"
	encryptedKeyType = "GRANARY ENCRYPTED KEY"
)

// ErrKeyEncrypted means that the file of the node key is encrypted, but no data key was given.
var ErrKeyEncrypted = errors.New("it is encrypted, but the data directory has no ENCRYPTION file")

// ErrKeyExposed means that the permissions of the node key are too wide.
var ErrKeyExposed = errors.New("it is accessible to other users")

// LoadOrCreateNodeKey reads the node's key from path. If the file does not exist, it generates a key and stores
// it durably. It rejects a file that other users can access. If dataKey is not nil, the file is encrypted
// with it, and a plaintext key file supplied by the operator is rewritten in encrypted form.
func LoadOrCreateNodeKey(path string, dataKey *encryption.Key) (rpc.Identity, error) {
	id, plain, err := loadKey(path, dataKey)
	if err == nil {
		err = checkPrivate(path)
	}
	switch {
	case err == nil && (!plain || dataKey == nil):
		// The previous run may have crashed between the rename and the directory sync.
		return id, durable.SyncDir(filepath.Dir(path))
	case errors.Is(err, fs.ErrNotExist):
		rand.Read(id.Seed[:])
	case err != nil:
		return id, err
	}
	if err := storeKey(path, id, dataKey); err != nil {
		return rpc.Identity{}, fmt.Errorf("tcp: store node key: %w", err)
	}
	if err := checkPrivate(path); err != nil { // the file system may ignore permissions
		return rpc.Identity{}, err
	}
	return LoadNodeKey(path, dataKey)
}

// checkPrivate returns an error if other users can access the key file.
func checkPrivate(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return fmt.Errorf("tcp: node key: %w", err)
	}
	if mode := info.Mode().Perm(); mode&0o077 != 0 {
		return fmt.Errorf("tcp: node key %s must have mode 0600, but has %04o: %w", path, mode, ErrKeyExposed)
	}
	return nil
}

// LoadNodeKey reads the node's key from path, decrypting it with dataKey if necessary. It ignores the file's
// permissions.
func LoadNodeKey(path string, dataKey *encryption.Key) (rpc.Identity, error) {
	id, _, err := loadKey(path, dataKey)
	return id, err
}

// loadKey is like LoadNodeKey, but also reports whether the file is unencrypted.
func loadKey(path string, dataKey *encryption.Key) (id rpc.Identity, plain bool, err error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return id, false, fmt.Errorf("tcp: node key: %w", err)
	}
	block, _ := pem.Decode(raw)
	if block == nil || (block.Type != keyType && block.Type != encryptedKeyType) {
		return id, false, fmt.Errorf("tcp: node key %s: not a PEM file with a %q", path, keyType)
	}

	der := block.Bytes
	plain = block.Type == keyType
	if !plain {
		if dataKey == nil {
			return id, false, fmt.Errorf("tcp: node key %s: %w", path, ErrKeyEncrypted)
		}
		if der, err = dataKey.DeriveSubkey(keyPurpose).Decrypt(nil, der, nil); err != nil {
			return id, false, fmt.Errorf("tcp: node key %s: %w", path, err)
		}
	}

	parsed, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return id, false, fmt.Errorf("tcp: node key %s: %w", path, err)
	}
	key, ok := parsed.(ed25519.PrivateKey)
	if !ok {
		return id, false, fmt.Errorf("tcp: node key %s: found a %T, expected Ed25519", path, parsed)
	}
	copy(id.Seed[:], key.Seed())
	return id, plain, nil
}

// keyPurpose is the label of the subkey that encrypts the node key.
const keyPurpose = "node key"

func storeKey(path string, id rpc.Identity, dataKey *encryption.Key) error {
	der, err := x509.MarshalPKCS8PrivateKey(ed25519.NewKeyFromSeed(id.Seed[:]))
	if err != nil {
		return err
	}
	block := &pem.Block{Type: keyType, Bytes: der}
	if dataKey != nil {
		block = &pem.Block{Type: encryptedKeyType, Bytes: dataKey.DeriveSubkey(keyPurpose).Encrypt(nil, der, nil)}
	}
	return durable.WriteFile(path, pem.EncodeToMemory(block),
		func(step string) error { return failpoint.Pass("tcp/key-" + step) })
}
