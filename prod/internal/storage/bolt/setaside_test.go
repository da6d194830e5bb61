package bolt

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// Files can be set aside in a directory on another disk, which is where a union of disks may create it.
func TestSetAsideOnAnotherDisk(t *testing.T) {
	otherDisk, err := os.MkdirTemp("/dev/shm", "granary-test-")
	if err != nil {
		t.Skip("no second file system:", err)
	}
	defer os.RemoveAll(otherDisk)

	m, file := withOneValueFile(t)
	path, values := m.store.path, m.store.values.dir
	content := m.readFiles(file)[file]
	m.must(errors.Join(m.store.Close(), os.Remove(path), os.RemoveAll(values), os.Symlink(otherDisk, values),
		os.WriteFile(file, content, 0o600)))

	open(t, path, m.opts)
	kept, _ := filepath.Glob(values + ".orphaned-*/*")
	if len(kept) != 1 || !bytes.Equal(m.readFiles(kept[0])[kept[0]], content) {
		t.Errorf("the value file was not kept: %v", kept)
	}
	if _, err := os.Stat(file); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the value file is still in its place: %v", err)
	}
}
