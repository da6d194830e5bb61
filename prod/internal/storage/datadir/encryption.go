package datadir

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
	"granary/core/service/warning"
	"granary/prod/internal/config"
	"granary/prod/internal/system/encryption"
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
func (dd *dataDir) loadOrCreateDataKey(c config.Encryption) (rotating bool, err error) {
	masters, err := dd.readMasterKeys(c)
	if err != nil {
		return false, err
	}
	if _, err := os.Lstat(dd.filePath(dataKeyName)); len(masters) > 0 && errors.Is(err, os.ErrNotExist) {
		return false, dd.createDataKey(masters[0])
	}
	used, err := dd.readDataKey(masters)
	if err == nil && len(masters) > 1 {
		// The file that a repair has kept may still open with an older master key.
		err = os.RemoveAll(dd.filePath(dataKeyName) + damagedSuffix)
	}
	if err == nil && used > 0 {
		err = dd.writeDataKey(encryption.WrapDataKey(masters[0], dd.key))
	}
	return len(masters) > 1, err
}

// reportKeyRotation tells the operator whether the older master keys are still needed. A rotation records no progress:
// every start compares each disk with the data directory, which also covers crashes and disks that return later.
func (st *Storage) reportKeyRotation() {
	former := slices.Clone(st.dir.disks.known)
	var list health.Warnings
	for _, member := range st.disk.MemberDisks() {
		former = slices.DeleteFunc(former, func(k knownDisk) bool { return k.id.String() == member.ID })
		var cause error
		if disk := fileDisk(member); disk != nil {
			cause = disk.WrappedKeyError()
		} else if st.isRotating {
			cause = member.Cause()
		}
		if cause != nil {
			st.log.Warn("key rotation is not finished; keep the older keys", "disk", member.Name, "cause", cause)
			list.Add(health.Warning{
				Kind:    warning.KeyRotation,
				Subject: member.Name,
				Title:   "key rotation is not finished",
				Cause:   fmt.Sprintf("The disk at %s cannot be updated: %v.", member.Name, cause),
				Remedy:  "Keep the older keys, repair or remove the disk, and restart the node.",
			})
		}
	}

	st.keyWarnings = list
	if !st.isRotating || len(list) > 0 {
		return
	}
	for _, k := range former {
		st.log.Warn("an older key may still open a disk that is no longer configured; erase that disk", "disk",
			k.name())
	}

	st.log.Info("encryption key rotated on all disks; the older keys can be removed from the key file", "file",
		st.opts.Config.Encryption.KeyFile)
}

// readMasterKeys returns the configured master keys, newest first, or nil if no key file is configured. It
// rejects a key file inside the data directory, because anyone who obtained the directory would also have the
// key.
func (dd *dataDir) readMasterKeys(c config.Encryption) ([]*encryption.Key, error) {
	if c.KeyFile == "" {
		return nil, nil
	}
	if folder, err := realPath(dd.path); err == nil && isInside(c.KeyFile, folder) {
		return nil, fmt.Errorf("%w: encryption.key_file %s is inside the data directory that it encrypts: move "+
			"it elsewhere", ErrWrongEncryptionKey, c.KeyFile)
	}
	if dd.masterKeys != nil {
		return dd.masterKeys, nil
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

// readDataKey decrypts the data key into dd.key, which stays nil if the directory is not encrypted. used is
// the index of the master key that decrypted it.
func (dd *dataDir) readDataKey(masters []*encryption.Key) (used int, err error) {
	raw, err := os.ReadFile(dd.filePath(dataKeyName))
	switch {
	case errors.Is(err, os.ErrNotExist):
		return 0, nil
	case err != nil:
		return 0, err
	case len(masters) == 0:
		return 0, fmt.Errorf("%w: the data directory %s is encrypted: set encryption.key_file to its key file",
			ErrWrongEncryptionKey, dd.path)
	}

	text, ok := strings.CutPrefix(string(raw), dataKeyHeader)
	dd.wrappedKey, err = hex.DecodeString(strings.TrimSuffix(text, "\n"))
	if !ok || err != nil {
		return 0, fmt.Errorf("%w: the file %s is corrupt: restore it from a backup", ErrWrongEncryptionKey,
			dd.filePath(dataKeyName))
	}
	if dd.key, used, err = encryption.UnwrapDataKey(masters, dd.wrappedKey); err == nil {
		return used, nil
	}
	return 0, fmt.Errorf("%w: the data directory %s is encrypted with a key that is not in "+
		"encryption.key_file: set it to the correct key file", ErrWrongEncryptionKey, dd.path)
}

// createDataKey generates and stores the data key of a new data directory.
func (dd *dataDir) createDataKey(master *encryption.Key) error {
	if err := dd.checkEncryptionCanBegin(); err != nil {
		return err
	}
	dd.key = newDataKey()
	return dd.writeDataKey(encryption.WrapDataKey(master, dd.key))
}

func newDataKey() *encryption.Key {
	secret := make([]byte, encryption.SecretSize)
	rand.Read(secret)
	return encryption.NewKey(secret)
}

// checkEncryptionCanBegin rejects a directory without a data key that already holds data.
func (dd *dataDir) checkEncryptionCanBegin() error {
	if _, err := os.Lstat(dd.filePath(metadataName)); !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: the data directory %s has data but no %s file: if it is encrypted, that file "+
			"is lost; if it is not encrypted, unset encryption.key_file; to encrypt existing data, "+
			"see docs/how-to/encryption-at-rest.md. If this is a new node that stores no objects yet, and was only "+
			"started before it had its key: stop it, move everything except node.key out of that directory and its "+
			"block directories, start it, and join with a new token", ErrWrongEncryptionKey, dd.path, dataKeyName)
	}
	return nil
}

// writeDataKey atomically replaces the file that stores the wrapped data key.
func (dd *dataDir) writeDataKey(wrapped []byte) error {
	dd.wrappedKey = wrapped
	return writeDurable(dd.filePath(dataKeyName), encodeDataKey(wrapped))
}

func encodeDataKey(wrapped []byte) string { return dataKeyHeader + hex.EncodeToString(wrapped) + "\n" }
