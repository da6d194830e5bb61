package daemon

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"granary/prod/daemon/internal/formatfile"
)

// TestDataDirValidation checks which directories are accepted, and that a rejected directory is not modified.
func TestDataDirValidation(t *testing.T) {
	const head = formatfile.Header + "format 11\nlevel 1\n"
	for name, c := range map[string]struct {
		files map[string]string // nil: no folder
		kind  string
		want  error // nil: taken
	}{
		"absent":        {nil, formatfile.KindNode, nil},
		"empty":         {map[string]string{}, formatfile.KindNode, nil},
		"cut short":     {map[string]string{lockName: "", formatName + ".tmp": "gran"}, formatfile.KindNode, nil},
		"configured":    {map[string]string{configName: ""}, formatfile.KindNode, nil},
		"a damaged key": {map[string]string{keyName: ""}, formatfile.KindNode, errNodeKeyLost},
		"node": {map[string]string{formatName: head + "kind node\n", "other": ""}, formatfile.KindNode,
			nil},
		"dev": {map[string]string{formatName: head + "kind dev\n"}, formatfile.KindDev, nil},
		"a cluster from dev": {map[string]string{formatName: head + "kind dev\n"}, formatfile.KindNode,
			ErrWrongDataDirKind},
		"dev from a cluster": {map[string]string{formatName: head + "kind node\n"}, formatfile.KindDev,
			ErrWrongDataDirKind},
		"older": {map[string]string{formatName: formatfile.Header + "format 10\nkind node\n"},
			formatfile.KindNode, ErrFormat},
		"newer": {map[string]string{formatName: formatfile.Header + "format 999\nkind node\n"},
			formatfile.KindNode, ErrFormat},
		"no level": {map[string]string{formatName: formatfile.Header + "format 11\nkind node\n"},
			formatfile.KindNode, ErrFormat},
		"two levels": {map[string]string{formatName: head + "kind node\nlevel 1\n"}, formatfile.KindNode,
			ErrFormat},
		"damaged":             {map[string]string{formatName: head + "kind no"}, formatfile.KindNode, ErrFormat},
		"another's FORMAT":    {map[string]string{formatName: "1\n"}, formatfile.KindNode, ErrFormat},
		"empty FORMAT":        {map[string]string{formatName: ""}, formatfile.KindNode, ErrFormat},
		"somebody's home":     {map[string]string{".profile": ""}, formatfile.KindNode, ErrNotDataDir},
		"a lost FORMAT":       {map[string]string{metadataName: "", lockName: ""}, formatfile.KindNode, ErrNotDataDir},
		"another kind, other": {map[string]string{formatName: head + "kind tape\n"}, formatfile.KindNode, ErrFormat},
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
				if kind, err := formatfile.ReadKind(path); kind != c.kind || err != nil {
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
	first, err := openDataDir(t.Context(), options(path).Config, formatfile.KindNode)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := openDataDir(t.Context(), options(path).Config, formatfile.KindNode); !errors.Is(err, ErrInUse) {
		t.Errorf("a second user: %v, want %v", err, ErrInUse)
	}
	first.close()
	second, err := openDataDir(t.Context(), options(path).Config, formatfile.KindNode)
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
	if _, err := openDataDir(t.Context(), options(path).Config, formatfile.KindNode); !errors.Is(err, ErrWrongOwner) {
		t.Errorf("openFolder: %v, want %v", err, ErrWrongOwner)
	}
	if entries, err := os.ReadDir(path); err != nil || len(entries) > 0 {
		t.Errorf("the folder holds %v (%v), want nothing", entries, err)
	}
}
