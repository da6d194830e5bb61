package diskfs

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"granary/core/lib/erasure"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/prod/internal/system/encryption"
	"granary/prod/internal/system/powercut"
	"granary/sim/testtier"
)

// newStoredBlock returns a block's hash, and the stored form of a copy of it.
func newStoredBlock() (block.Hash, []byte) {
	content := bytes.Repeat([]byte("content "), 1000)
	return local.HashOf(content), append(content, 0)
}

// Open completes a write whose rename was undone, unless that would replace a file by one that is no better (rule 12).
func TestOpenKeepsCompleteTemporaryFiles(t *testing.T) {
	h, whole := newStoredBlock()
	fragments, err := erasure.Encode(make([]byte, 1<<16), h, whole[:len(whole)-1], 2, 3)
	if err != nil {
		t.Fatal(err)
	}
	torn := whole[:len(whole)/2]

	for name, test := range map[string]struct{ temp, present, want []byte }{
		"new copy":               {whole, nil, whole},
		"new fragment":           {fragments[0], nil, fragments[0]},
		"incomplete":             {torn, nil, nil},
		"incomplete replacement": {torn, whole, whole},
		"repair":                 {whole, torn, whole},
		"copy over fragment":     {whole, fragments[0], whole},
		"fragment over copy":     {fragments[0], whole, whole},
		"another fragment":       {fragments[1], fragments[0], fragments[0]},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			m.opts.NoSync, m.opts.Encryption = true, encryption.NewKey(make([]byte, encryption.SecretSize))
			_, d, stop := m.open()
			temp := filepath.Join(m.opts.Root, "tmp", h.String()+".1")
			err := errors.Join(d.Write(t.Context(), h, test.temp), os.Rename(d.blockPath(h), temp))
			if test.present != nil {
				err = errors.Join(err, d.Write(t.Context(), h, test.present))
			}
			stop()
			if err != nil {
				t.Fatal(err)
			}

			_, d, stop = m.open()
			defer stop()
			if got, err := d.Read(t.Context(), h, nil); !bytes.Equal(got, test.want) {
				t.Errorf("the block has %d bytes, want %d: %v", len(got), len(test.want), err)
			}
			if _, err := os.Stat(temp); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("the temporary file is left: %v", err)
			}
		})
	}
}

// A temporary file that is kept because of a read error does not block a new write of its block.
func TestWriteAvoidsKeptTemporaryFile(t *testing.T) {
	h, whole := newStoredBlock()
	m := newMachine(t)
	_, d, stop := m.open()
	stop()
	temp := filepath.Join(m.opts.Root, "tmp", h.String()+".1")
	mustSucceed(t, os.WriteFile(temp, whole, 0o600), os.MkdirAll(d.blockPath(h), 0o700)) // a directory cannot be read

	_, d, stop = m.open()
	defer stop()
	mustSucceed(t, os.Remove(d.blockPath(h)), d.Write(t.Context(), h, whole))
	if _, err := os.Stat(temp); err != nil {
		t.Errorf("the temporary file was not kept: %v", err)
	}
}

// A crash can cut an encrypted temporary file anywhere, also within the overhead of its cipher.
func TestOpenRemovesTruncatedTemporaryFiles(t *testing.T) {
	h, _ := newStoredBlock()
	m := newMachine(t)
	m.opts.NoSync, m.opts.Encryption = true, encryption.NewKey(make([]byte, encryption.SecretSize))
	_, _, stop := m.open()
	stop()

	tempDir := filepath.Join(m.opts.Root, "tmp")
	for _, size := range []int{0, 1, encryption.Overhead, 100, pieceSize + encryption.Overhead + 1} {
		temp := filepath.Join(tempDir, fmt.Sprint(h, ".", size))
		if err := os.WriteFile(temp, make([]byte, size), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	_, d, stop := m.open()
	stop()
	left, _ := os.ReadDir(tempDir)
	if _, err := os.Stat(d.blockPath(h)); err == nil || len(left) > 0 {
		t.Errorf("files that are left: %v, the block's file: %v", left, err)
	}
}

// A killed process can leave a complete temporary file that is not durable. Once it is visible, it must be (rule 2).
func TestPowerCutsAfterKilledWrite(t *testing.T) {
	testtier.SkipSlow(t)
	h, whole := newStoredBlock()
	m := newMachine(t)
	m.opts.Root = filepath.Join(powercut.TempDir(t), "disk")
	_, _, stop := m.open()
	stop()

	r := powercut.Record(t, filepath.Dir(m.opts.Root))
	if err := os.WriteFile(filepath.Join(m.opts.Root, "tmp", h.String()+".1"), whole, 0o600); err != nil {
		t.Fatal(err)
	}
	_, d, stop := m.open()
	stop()
	r.Promise("the block is durable", func() error {
		got, err := os.ReadFile(d.blockPath(h))
		if err == nil && !bytes.Equal(got, whole) {
			err = errors.New("the block is torn")
		}
		return err
	})
	r.Verify()
}
