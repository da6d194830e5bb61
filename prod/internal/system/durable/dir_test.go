package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestDirOutlivesItsPath(t *testing.T) {
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	path := filepath.Join(t.TempDir(), "dir")
	moved := filepath.Join(t.TempDir(), "moved")
	outside := t.TempDir()
	in := func(name string) string { return filepath.Join(path, name) }
	must(os.Mkdir(path, 0o700), os.WriteFile(filepath.Join(outside, "file"), []byte("content"), 0o600))
	d, err := OpenDir(path)
	must(err)
	if !d.IsAtPath() {
		t.Error("the directory is not at its path")
	}

	must(os.Rename(path, moved), os.Mkdir(path, 0o700), d.MkdirAll(in("a/b")), d.MkdirAll(in("kept")))
	must(os.Symlink(outside, filepath.Join(moved, "a/link")), d.Rename(in("a"), in("c")), d.SyncDir(path))
	if d.IsAtPath() || !d.IsSymlink(in("c/link")) || d.IsSymlink(in("c/b")) {
		t.Error("the replacement or the link was not recognized")
	}
	if content, err := d.ReadFile(in("c/link/file")); string(content) != "content" {
		t.Errorf("through the link: %q, %v", content, err)
	}

	must(d.RemoveAll(in("c")), d.Remove(in("missing")))
	for dir, want := range map[string][]string{path: nil, moved: {"kept"}, outside: {"file"}} {
		if got, err := (Dir{}).ListNames(dir); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s has %q, want %q: %v", dir, got, want, err)
		}
	}

	must(d.Close())
	if _, err := d.Stat(in("kept")); err == nil || errors.Is(err, fs.ErrNotExist) {
		t.Errorf("after Close: %v", err)
	}
}
