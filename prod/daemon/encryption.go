package daemon

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"granary/core/service/health"
	"granary/prod/config"
	"granary/prod/diskfs"
	"granary/prod/internal/encryption"
)

// ErrWrongEncryptionKey means that the configured master key does not match the data directory.
var ErrWrongEncryptionKey = errors.New("wrong encryption key")

// dataKeyName is the file that holds the data key, encrypted with the master key. The data key encrypts the
// rest of an encrypted data directory.
const dataKeyName = "ENCRYPTION"

const dataKeyHeader = "granary data key 1\n"

// loadOrCreateDataKey loads the directory's data key, or creates one for a new directory. If the data key is wrapped
// with an older master key, it is rewrapped with the first key in the key file. The block disks follow when they are
// opened. rotating reports whether the key file has older keys.
//
// Errors: ErrWrongEncryptionKey, encryption.ErrKeyFile, or a file system error.
func (f *dataDir) loadOrCreateDataKey(c config.Encryption) (rotating bool, err error) {
	masters, err := f.readMasterKeys(c)
	if err != nil {
		return false, err
	}
	if _, err := os.Lstat(f.filePath(dataKeyName)); len(masters) > 0 && errors.Is(err, os.ErrNotExist) {
		return false, f.createDataKey(masters[0])
	}
	used, err := f.readDataKey(masters)
	if err == nil && used > 0 {
		err = f.writeDataKey(encryption.WrapDataKey(masters[0], f.key))
	}
	return len(masters) > 1, err
}

// reportKeyRotation tells the operator whether the older master keys are still needed. A rotation records no progress:
// every start compares each disk with the data directory, which also covers crashes and disks that return later.
func (d *Daemon) reportKeyRotation(rotating bool) error {
	former, err := d.dir.readKnownDisks()
	if err != nil {
		return err
	}

	var list health.Warnings
	for _, member := range d.disk.MemberDisks() {
		former = slices.DeleteFunc(former, func(k knownDisk) bool { return k.id.String() == member.ID })
		var cause error
		if disk, open := member.Disk.(*diskfs.Disk); open {
			cause = disk.WrappedKeyError()
		} else if rotating {
			cause = member.Failed
		}
		if cause != nil {
			d.log.Warn("key rotation is not finished; keep the older keys", "disk", member.Name, "cause", cause)
		}
		list.AddIf(cause != nil, "key-rotation", member.Name, "key rotation is not finished, because the disk at %s "+
			"cannot be updated: %v; keep the older keys, repair or remove the disk, and restart the node",
			member.Name, cause)
	}

	if d.keyWarnings = list; !rotating || len(list) > 0 {
		return nil
	}
	for _, k := range former {
		d.log.Warn("an older key may still open a disk that is no longer configured; erase that disk", "disk", k.path)
	}

	d.log.Info("encryption key rotated on all disks; the older keys can be removed from the key file", "file",
		d.opts.Config.Encryption.KeyFile)
	return nil
}

// readMasterKeys returns the configured master keys, newest first, or nil if no key file is configured. It
// rejects a key file inside the data directory, because anyone who obtained the directory would also have the
// key.
func (f *dataDir) readMasterKeys(c config.Encryption) ([]*encryption.Key, error) {
	if c.KeyFile == "" {
		return nil, nil
	}
	if folder, err := realPath(f.path); err == nil && isInside(c.KeyFile, folder) {
		return nil, fmt.Errorf("%w: encryption.key_file %s is inside the data directory that it encrypts: move "+
			"it elsewhere", ErrWrongEncryptionKey, c.KeyFile)
	}
	masters, err := encryption.ReadKeyFile(c.KeyFile)
	if err != nil && !errors.Is(err, encryption.ErrKeyFile) {
		err = fmt.Errorf("%w: %w", encryption.ErrKeyFile, err)
	}
	if err != nil {
		return nil, fmt.Errorf("encryption.key_file: %w", err)
	}
	return masters, nil
}

// realPath returns the absolute path of a file with symbolic links resolved.
func realPath(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(path)
}

// readDataKey decrypts the data key into f.key, which stays nil if the directory is not encrypted. used is
// the index of the master key that decrypted it.
func (f *dataDir) readDataKey(masters []*encryption.Key) (used int, err error) {
	raw, err := os.ReadFile(f.filePath(dataKeyName))
	switch {
	case errors.Is(err, os.ErrNotExist):
		return 0, nil
	case err != nil:
		return 0, err
	case len(masters) == 0:
		return 0, fmt.Errorf("%w: the data directory %s is encrypted: set encryption.key_file to its key file",
			ErrWrongEncryptionKey, f.path)
	}

	text, ok := strings.CutPrefix(string(raw), dataKeyHeader)
	f.wrappedKey, err = hex.DecodeString(strings.TrimSuffix(text, "\n"))
	if !ok || err != nil {
		return 0, fmt.Errorf("%w: the file %s is corrupt: restore it from a backup", ErrWrongEncryptionKey,
			f.filePath(dataKeyName))
	}
	if f.key, used, err = encryption.UnwrapDataKey(masters, f.wrappedKey); err == nil {
		return used, nil
	}
	return 0, fmt.Errorf("%w: the data directory %s is encrypted with a key that is not in "+
		"encryption.key_file: set it to the correct key file", ErrWrongEncryptionKey, f.path)
}

// createDataKey generates and stores the data key of a new data directory.
func (f *dataDir) createDataKey(master *encryption.Key) error {
	if err := f.checkEncryptionCanBegin(); err != nil {
		return err
	}
	f.key = newDataKey()
	return f.writeDataKey(encryption.WrapDataKey(master, f.key))
}

func newDataKey() *encryption.Key {
	secret := make([]byte, encryption.SecretSize)
	rand.Read(secret)
	return encryption.NewKey(secret)
}

// checkEncryptionCanBegin rejects a directory without a data key that already holds data.
func (f *dataDir) checkEncryptionCanBegin() error {
	if _, err := os.Lstat(f.filePath(metadataName)); !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: the data directory %s has data but no %s file: if it is encrypted, that file "+
			"is lost; if it is not encrypted, unset encryption.key_file; to encrypt existing data, "+
			"see docs/how-to/encryption-at-rest.md", ErrWrongEncryptionKey, f.path, dataKeyName)
	}
	return nil
}

// writeDataKey atomically replaces the file that stores the wrapped data key.
func (f *dataDir) writeDataKey(wrapped []byte) error {
	f.wrappedKey = wrapped
	return writeDurable(f.filePath(dataKeyName), encodeDataKey(wrapped))
}

func encodeDataKey(wrapped []byte) string { return dataKeyHeader + hex.EncodeToString(wrapped) + "\n" }
