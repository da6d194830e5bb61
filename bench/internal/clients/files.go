//go:build linux

package clients

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"granary/bench/content"
)

const bigSize = 200_000_000

// writeTestFiles writes the test files that clients upload: count small files, the first of which is empty, and
// one large file. Their names contain characters that clients and servers encode in different ways.
func writeTestFiles(folder string, count int) error {
	for i := range count {
		path := filepath.Join(folder, fmt.Sprintf("folder %d/file %03d ü+&=.bin", i%10, i))
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		body := content.Content{ID: uint64(i), Size: int64(content.HeaderSize + i*37)}.Bytes()
		if i == 0 {
			body = nil
		}
		if err := os.WriteFile(path, body, 0o644); err != nil {
			return err
		}
	}
	f, err := os.Create(filepath.Join(folder, "big.bin"))
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content.Content{ID: uint64(count), Size: bigSize}.Reader())
	return errors.Join(err, f.Close())
}

// fileHash is the SHA-256 digest of a file.
type fileHash [sha256.Size]byte

// hashFiles returns the digest of every file in a directory, keyed by relative path.
func hashFiles(folder string) (map[string]fileHash, error) {
	all := map[string]fileHash{}
	err := filepath.WalkDir(folder, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		name, err := filepath.Rel(folder, path)
		if err == nil {
			all[name], err = hashFile(path)
		}
		return err
	})
	return all, err
}

func hashFile(path string) (s fileHash, err error) {
	f, err := os.Open(path)
	if err != nil {
		return s, err
	}
	h := sha256.New()
	_, err = io.Copy(h, f)
	h.Sum(s[:0])
	return s, errors.Join(err, f.Close())
}
