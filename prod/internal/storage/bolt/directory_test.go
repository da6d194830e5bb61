package bolt

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// readFiles returns the content of all files and directories below dir.
func readFiles(t *testing.T, dir string) map[string]string {
	files := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		content, _ := os.ReadFile(path) // a directory has none
		files[path] = string(content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// TestDirectoryLeavesItsPath checks invariant 15. A bare directory is what a lazy unmount leaves behind.
func TestDirectoryLeavesItsPath(t *testing.T) {
	for name, replace := range map[string]func(dir, moved string) error{
		"nothing": func(string, string) error { return nil },
		"bare":    func(dir, _ string) error { return os.Mkdir(dir, 0o700) },
		"copy":    func(dir, moved string) error { return os.CopyFS(dir, os.DirFS(moved)) },
	} {
		t.Run(name, func(t *testing.T) {
			opts := separating()
			opts.Fsync = true
			m := newModel(t, 1, opts)
			m.write(60)
			m.checkpoint()
			m.write(20)
			dir, moved := filepath.Dir(m.store.path), filepath.Join(t.TempDir(), "moved")
			m.must(errors.Join(os.Rename(dir, moved), replace(dir, moved)))
			var before map[string]string
			if name != "nothing" {
				before = readFiles(t, dir)
			}

			m.verify()
			m.must(compactAll(m.store, func() { m.write(10) }))
			m.verify()
			if err := m.store.WriteSnapshot(io.Discard, func(int64, []string) error { return nil }); err == nil {
				t.Error("a snapshot succeeded, although the paths of its value files lead elsewhere")
			}
			if m.store.TakeDamageReport() {
				t.Error("the store reports damage")
			}
			m.store.markIfDamaged(m.store.path, ErrDamaged)
			m.must(m.store.Close())

			if before != nil && !maps.Equal(before, readFiles(t, dir)) {
				t.Error("the store has changed the directory that took its place")
			}
			m.must(errors.Join(os.RemoveAll(dir), os.Rename(moved, dir)))
			m.reopen(m.store.path)
		})
	}
}

// Files that were moved elsewhere and linked stay where they are.
func TestSymbolicLinksAreKept(t *testing.T) {
	m, _ := withOneValueFile(t)
	m.must(m.store.Close())
	links := []string{m.store.path, m.store.values.dir}
	for _, link := range links {
		target := filepath.Join(t.TempDir(), "target")
		m.must(errors.Join(os.Rename(link, target), os.Symlink(target, link)))
	}

	m.reopen(m.store.path)
	if err := compactAll(m.store, nil); err == nil || !strings.Contains(err.Error(), "symbolic link") {
		t.Errorf("compaction: %v", err)
	}
	m.write(20)
	m.reopen(m.store.path)
	for _, link := range links {
		if !byPath.IsSymlink(link) {
			t.Errorf("%s is no longer a link", link)
		}
	}
}
