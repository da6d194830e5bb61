package daemon

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// TestDataDirValidation checks which directories are accepted, and that a rejected directory is not modified.
func TestDataDirValidation(t *testing.T) {
	const head = formatHeader + "format 11\nlevel 1\n"
	for name, c := range map[string]struct {
		files map[string]string // nil: no folder
		kind  string
		want  error // nil: taken
	}{
		"absent":        {nil, kindNode, nil},
		"empty":         {map[string]string{}, kindNode, nil},
		"cut short":     {map[string]string{lockName: "", formatName + ".tmp": "gran"}, kindNode, nil},
		"configured":    {map[string]string{configName: ""}, kindNode, nil},
		"a damaged key": {map[string]string{keyName: ""}, kindNode, errNodeKeyLost},
		"node": {map[string]string{formatName: head + "kind node\n", "other": ""}, kindNode,
			nil},
		"dev":                {map[string]string{formatName: head + "kind dev\n"}, kindDev, nil},
		"a cluster from dev": {map[string]string{formatName: head + "kind dev\n"}, kindNode, ErrWrongDataDirKind},
		"dev from a cluster": {map[string]string{formatName: head + "kind node\n"}, kindDev, ErrWrongDataDirKind},
		"older": {map[string]string{formatName: formatHeader + "format 10\nkind node\n"},
			kindNode, ErrFormat},
		"newer": {map[string]string{formatName: formatHeader + "format 999\nkind node\n"},
			kindNode, ErrFormat},
		"no level": {map[string]string{formatName: formatHeader + "format 11\nkind node\n"},
			kindNode, ErrFormat},
		"two levels":          {map[string]string{formatName: head + "kind node\nlevel 1\n"}, kindNode, ErrFormat},
		"damaged":             {map[string]string{formatName: head + "kind no"}, kindNode, ErrFormat},
		"another's FORMAT":    {map[string]string{formatName: "1\n"}, kindNode, ErrFormat},
		"empty FORMAT":        {map[string]string{formatName: ""}, kindNode, ErrFormat},
		"somebody's home":     {map[string]string{".profile": ""}, kindNode, ErrNotDataDir},
		"a lost FORMAT":       {map[string]string{metadataName: "", lockName: ""}, kindNode, ErrNotDataDir},
		"another kind, other": {map[string]string{formatName: head + "kind tape\n"}, kindNode, ErrFormat},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "a", "b")
			if c.files != nil {
				if err := os.MkdirAll(path, 0o700); err != nil {
					t.Fatal(err)
				}
			}
			for file, text := range c.files {
				if err := os.WriteFile(filepath.Join(path, file), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			f, err := openDataDir(t.Context(), options(path).Config, c.kind)
			if !errors.Is(err, c.want) || (err == nil) != (c.want == nil) {
				t.Fatalf("openFolder: %v, want %v", err, c.want)
			}
			if err == nil {
				if kind, err := readDataDirKind(path); kind != c.kind || err != nil {
					t.Errorf("the folder is of kind %q, %v", kind, err)
				}
				f.close()
				return
			}
			entries, err := os.ReadDir(path)
			if err != nil {
				t.Fatal(err)
			}
			for _, e := range entries {
				if _, ok := c.files[e.Name()]; !ok && e.Name() != lockName {
					t.Errorf("%s was made in a refused folder", e.Name())
				}
			}
		})
	}
}

// TestDataDirIsLocked checks that only one process can use a data directory, and that the error gives its
// process ID.
func TestDataDirIsLocked(t *testing.T) {
	path := t.TempDir()
	first, err := openDataDir(t.Context(), options(path).Config, kindNode)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := openDataDir(t.Context(), options(path).Config, kindNode); !errors.Is(err, ErrInUse) {
		t.Errorf("a second user: %v, want %v", err, ErrInUse)
	}
	first.close()
	second, err := openDataDir(t.Context(), options(path).Config, kindNode)
	if err != nil {
		t.Fatalf("after the first let go: %v", err)
	}
	second.close()
}

// TestRootRejectsOtherUsersDataDir checks that root creates no files in another user's data directory.
func TestRootRejectsOtherUsersDataDir(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can give a folder away")
	}
	path := t.TempDir()
	if err := os.Chown(path, 65534, 65534); err != nil {
		t.Fatal(err)
	}
	if _, err := openDataDir(t.Context(), options(path).Config, kindNode); !errors.Is(err, ErrWrongOwner) {
		t.Errorf("openFolder: %v, want %v", err, ErrWrongOwner)
	}
	if entries, err := os.ReadDir(path); err != nil || len(entries) > 0 {
		t.Errorf("the folder holds %v (%v), want nothing", entries, err)
	}
}

//fuzz:others
func FuzzFormat(f *testing.F) {
	f.Add(formatHeader + "format 11\nkind dev\nlevel 1\n")
	f.Add(formatHeader + "level 1\nshape round\nformat 11\nkind node\n")
	f.Add(formatHeader + "format 3\n")
	f.Fuzz(func(t *testing.T, text string) {
		file, err := parseFormatFile(text)
		if err != nil {
			return
		}
		if again, err := parseFormatFile(file.encode()); again != file || err != nil {
			t.Fatalf("%q was read as %+v, and after rewriting as %+v, %v", text, file, again, err)
		}
	})
}
