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

// makeFiles writes the files that clients store: many small ones, the first of them empty, and a big one.
// Their names have characters that clients and servers encode in different ways.
func makeFiles(folder string, count int) error {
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

// sum is a SHA-256.
type sum [sha256.Size]byte

// sums returns the sum of every file in a folder, by its path there.
func sums(folder string) (map[string]sum, error) {
	all := map[string]sum{}
	err := filepath.WalkDir(folder, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		name, err := filepath.Rel(folder, path)
		if err == nil {
			all[name], err = sumOf(path)
		}
		return err
	})
	return all, err
}

func sumOf(path string) (s sum, err error) {
	f, err := os.Open(path)
	if err != nil {
		return s, err
	}
	h := sha256.New()
	_, err = io.Copy(h, f)
	h.Sum(s[:0])
	return s, errors.Join(err, f.Close())
}
