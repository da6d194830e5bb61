package daemon

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"granary/prod/config"
	"granary/prod/encryption"
)

// ErrKey means that a data folder and the configured master key do not belong together.
var ErrKey = errors.New("wrong encryption key")

// dataKeyName is the file of an encrypted folder: its data key, encrypted with the master key. The rest is
// encrypted with the data key.
const dataKeyName = "ENCRYPTION"

const dataKeyHead = "granary data key 1\n"

// openKey sets the key of the folder. It gives a new folder one. If the master key is not the first of its
// file, the data key is encrypted again with the first, and renewed is true.
//
// Errors: ErrKey; encryption.ErrKeyFile; of the file system.
func (f *folder) openKey(c config.Encryption) (renewed bool, err error) {
	masters, err := f.readMasters(c)
	if err != nil {
		return false, err
	}
	if _, err := os.Lstat(f.file(dataKeyName)); len(masters) > 0 && errors.Is(err, os.ErrNotExist) {
		return false, f.makeKey(masters[0])
	}
	secret, used, err := f.readDataKey(masters)
	if err == nil && used > 0 {
		err = f.writeDataKey(masters[0], secret)
	}
	return used > 0, err
}

// readKey sets the key of the folder, and changes no file.
//
// Errors: as openKey.
func (f *folder) readKey(c config.Encryption) error {
	masters, err := f.readMasters(c)
	if err == nil {
		_, _, err = f.readDataKey(masters)
	}
	return err
}

// readMasters returns the configured master keys, the newest first; none if there is no file for them. A file
// in the data folder is refused: whoever gets the folder would have the key.
func (f *folder) readMasters(c config.Encryption) ([]*encryption.Key, error) {
	if c.KeyFile == "" {
		return nil, nil
	}
	folder, err := realPath(f.path)
	if err != nil {
		return nil, err
	}
	file, err := realPath(c.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("encryption.key_file: %w", err)
	}
	if strings.HasPrefix(file, folder+string(filepath.Separator)) {
		return nil, fmt.Errorf("%w: encryption.key_file %s is in the data folder that it encrypts: keep it "+
			"elsewhere", ErrKey, c.KeyFile)
	}
	masters, err := encryption.ReadKeys(c.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("encryption.key_file: %w", err)
	}
	return masters, nil
}

// realPath returns the absolute path of a file, without links.
func realPath(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(path)
}

// readDataKey sets the key of the folder, nil if it is not encrypted. used is the number of the master key
// that decrypts it.
func (f *folder) readDataKey(masters []*encryption.Key) (secret []byte, used int, err error) {
	raw, err := os.ReadFile(f.file(dataKeyName))
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil, 0, nil
	case err != nil:
		return nil, 0, err
	case len(masters) == 0:
		return nil, 0, fmt.Errorf("%w: the data folder %s is encrypted: name the file of its key in "+
			"encryption.key_file", ErrKey, f.path)
	}
	text, ok := strings.CutPrefix(string(raw), dataKeyHead)
	encrypted, err := hex.DecodeString(strings.TrimSuffix(text, "\n"))
	if !ok || err != nil {
		return nil, 0, fmt.Errorf("%w: the file %s is damaged: put back a copy of it", ErrKey,
			f.file(dataKeyName))
	}
	for used, master := range masters {
		if secret, err := master.Decrypt(nil, encrypted, []byte(dataKeyHead)); err == nil {
			f.key = encryption.New(secret)
			return secret, used, nil
		}
	}
	return nil, 0, fmt.Errorf("%w: the data folder %s is encrypted with another key than those in "+
		"encryption.key_file: name the file of its own key", ErrKey, f.path)
}

// makeKey gives a new folder a data key.
func (f *folder) makeKey(master *encryption.Key) error {
	if _, err := os.Lstat(f.file(metadataName)); !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: the data folder %s has data and no file %s, so it is not encrypted: start "+
			"without encryption.key_file, or with an empty folder that the other nodes fill: see "+
			"docs/how-to/encryption-at-rest.md", ErrKey, f.path, dataKeyName)
	}
	secret := make([]byte, encryption.SecretSize)
	rand.Read(secret)
	f.key = encryption.New(secret)
	return f.writeDataKey(master, secret)
}

// writeDataKey stores the data key, encrypted with a master key, in place of the file before. After a crash
// the old file is there, or the new one.
func (f *folder) writeDataKey(master *encryption.Key, secret []byte) error {
	encrypted := master.Encrypt(nil, secret, []byte(dataKeyHead))
	return writeDurable(f.file(dataKeyName), dataKeyHead+hex.EncodeToString(encrypted)+"\n")
}
