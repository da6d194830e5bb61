package backup

import (
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// caseInsensitiveFS preserves the case of names, but ignores it in lookups.
type caseInsensitiveFS struct{ files fstest.MapFS }

func (c caseInsensitiveFS) Open(name string) (fs.File, error) {
	for stored := range c.files {
		for ; stored != "."; stored = path.Dir(stored) {
			if strings.EqualFold(stored, name) {
				return c.files.Open(stored)
			}
		}
	}
	return c.files.Open(name)
}

// TestNamesOnExFAT restores twice, in opposite orders. Each file must get a name of its own, and keep it.
func TestNamesOnExFAT(t *testing.T) {
	names := []string{"b/IMG.JPG", "b/IMG.jpg", "b/" + escapeForTarget("IMG.jpg"), "b/Dir/a", "b/dir/a", "b/dir/b",
		"b/DIR", "b/04:00.sql", "b/04?00.sql", "b/why?/a", "b/end.", "b/:" + strings.Repeat("é", 127)}
	dir := caseInsensitiveFS{fstest.MapFS{}}
	for range 2 {
		target := &targetNames{dir: dir, isRestricted: true, ignoresCase: true}
		for _, name := range names {
			resolved, err := target.resolvePath(name)
			if err != nil || strings.ContainsAny(resolved, ":?") || len(path.Base(resolved)) > 255 {
				t.Fatalf("%q becomes %q: %v", name, resolved, err)
			}
			if old, _ := fs.ReadFile(dir, resolved); target.exists(resolved) && string(old) != name {
				t.Errorf("%q overwrites %q", name, old)
			}
			dir.files[resolved] = &fstest.MapFile{Data: []byte(name)}
			target.noteCreated(resolved)
		}
		slices.Reverse(names)
	}
	if len(dir.files) != len(names) || dir.files["b/IMG.JPG"] == nil || dir.files["b/Dir/a"] == nil {
		t.Errorf("the files are %q", slices.Sorted(maps.Keys(dir.files)))
	}
}
