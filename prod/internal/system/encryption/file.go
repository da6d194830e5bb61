package encryption

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"strings"

	"granary/prod/textfile"
)

// ErrKeyFile means that a key file is empty, malformed or world-readable.
var ErrKeyFile = errors.New("unusable key file")

// keysMax is the maximum number of keys in a key file.
const keysMax = 16

// GenerateMasterKey returns a random master key, formatted as a line of a key file.
func GenerateMasterKey() string {
	var secret [SecretSize]byte
	rand.Read(secret[:])
	return hex.EncodeToString(secret[:])
}

// ReadKeyFile reads the master keys from a key file, which has one key per line, newest first.
//
// Errors: ErrKeyFile, or those of textfile.ReadRaw.
func ReadKeyFile(path string) (keys []*Key, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.Mode().Perm()&0o004 != 0 {
		return nil, fmt.Errorf("%w: %s is world-readable: run chmod o-r on it, and replace the key if it may "+
			"have been exposed", ErrKeyFile, path)
	}

	raw, err := textfile.ReadRaw(path, textfile.SecretMax)
	if err != nil {
		return nil, err
	}
	return ParseKeyFile(path, raw)
}

// ParseKeyFile is like ReadKeyFile for the content of a key file. path is used only in errors.
//
// Errors: ErrKeyFile.
func ParseKeyFile(path string, raw []byte) (keys []*Key, err error) {
	text, err := textfile.Decode(raw)
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrKeyFile, path, err)
	}
	for _, line := range strings.Fields(string(text)) {
		secret, err := hex.DecodeString(line)
		if err != nil || len(secret) != SecretSize || len(keys) == keysMax {
			return nil, fmt.Errorf("%w: %s: expected 1 to %d lines of %d hexadecimal digits, as printed by "+
				"granary config keygen", ErrKeyFile, path, keysMax, 2*SecretSize)
		}
		keys = append(keys, NewKey(secret))
	}

	if len(keys) == 0 {
		return nil, fmt.Errorf("%w: %s is empty: generate a key with granary config keygen", ErrKeyFile, path)
	}
	return keys, nil
}
