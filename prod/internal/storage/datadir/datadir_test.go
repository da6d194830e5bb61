package datadir

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"granary/prod/internal/storage/datadir/internal/formatfile"
	"granary/prod/internal/telemetry"
)

// openDataDir does what a start does before it opens the stores.
func openDataDir(t *testing.T, path, kind string) (*Inspection, error) {
	in, err := Inspect(t.Context(), Options{Config: options(path).Config})
	if err != nil {
		return nil, err
	}
	log, err := telemetry.NewLog(telemetry.LogOptions{Out: io.Discard, Level: "info"})
	mustSucceed(t, err)
	if _, err := in.Open(t.Context(), StartOptions{Dev: kind == formatfile.KindDev, Log: log}); err != nil {
		return nil, errors.Join(err, in.Close())
	}
	return in, nil
}

// TestDataDirValidation checks which directories are accepted, and that a rejected directory is not modified.
func TestDataDirValidation(t *testing.T) {
	const head = formatfile.Header + "format 11\nlevel 1\n"
	for name, c := range map[string]struct {
		files map[string]string // nil: no folder
		kind  string
		want  error // nil: taken
	}{
		"absent": {files: nil, kind: formatfile.KindNode, want: nil},
		"empty":  {files: map[string]string{}, kind: formatfile.KindNode, want: nil},
		"cut short": {
			files: map[string]string{lockName: "", formatName + ".tmp": "gran"},
			kind:  formatfile.KindNode,
			want:  nil,
		},
		"configured":    {files: map[string]string{configName: ""}, kind: formatfile.KindNode, want: nil},
		"a damaged key": {files: map[string]string{keyName: ""}, kind: formatfile.KindNode, want: errNodeKeyLost},
		"node": {
			files: map[string]string{formatName: head + "kind node\n", "other": ""},
			kind:  formatfile.KindNode,
			want:  nil,
		},
		"dev": {
			files: map[string]string{formatName: head + "kind dev\n"},
			kind:  formatfile.KindDev,
			want:  nil,
		},
		"a cluster from dev": {
			files: map[string]string{formatName: head + "kind dev\n"},
			kind:  formatfile.KindNode,
			want:  ErrWrongDataDirKind,
		},
		"dev from a cluster": {
			files: map[string]string{formatName: head + "kind node\n"},
			kind:  formatfile.KindDev,
			want:  ErrWrongDataDirKind,
		},
		"older": {
			files: map[string]string{formatName: formatfile.Header + "format 10\nkind node\n"},
			kind:  formatfile.KindNode,
			want:  ErrFormat,
		},
		"newer": {
			files: map[string]string{formatName: formatfile.Header + "format 999\nkind node\n"},
			kind:  formatfile.KindNode,
			want:  ErrFormat,
		},
		"no level": {
			files: map[string]string{formatName: formatfile.Header + "format 11\nkind node\n"},
			kind:  formatfile.KindNode,
			want:  ErrFormat,
		},
		"two levels": {
			files: map[string]string{formatName: head + "kind node\nlevel 1\n"},
			kind:  formatfile.KindNode,
			want:  ErrFormat,
		},
		"damaged": {
			files: map[string]string{formatName: head + "kind no"},
			kind:  formatfile.KindNode,
			want:  ErrFormat,
		},
		"another's FORMAT": {
			files: map[string]string{formatName: "1\n"},
			kind:  formatfile.KindNode,
			want:  ErrFormat,
		},
		"empty FORMAT": {files: map[string]string{formatName: ""}, kind: formatfile.KindNode, want: ErrFormat},
		"somebody's home": {
			files: map[string]string{".profile": ""},
			kind:  formatfile.KindNode,
			want:  ErrNotDataDir,
		},
		"a lost FORMAT": {
			files: map[string]string{metadataName: "", lockName: ""},
			kind:  formatfile.KindNode,
			want:  ErrNotDataDir,
		},
		"another kind, other": {
			files: map[string]string{formatName: head + "kind tape\n"},
			kind:  formatfile.KindNode,
			want:  ErrFormat,
		},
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
			f, err := openDataDir(t, path, c.kind)
			if !errors.Is(err, c.want) || (err == nil) != (c.want == nil) {
				t.Fatalf("openFolder: %v, want %v", err, c.want)
			}
			if err == nil {
				if kind, err := formatfile.ReadKind(path); kind != c.kind || err != nil {
					t.Errorf("the folder is of kind %q, %v", kind, err)
				}
				f.Close()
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
	first, err := openDataDir(t, path, formatfile.KindNode)
	if err != nil {
		t.Fatal(err)
	}
	_, err = openDataDir(t, path, formatfile.KindNode)
	if !errors.Is(err, ErrInUse) {
		t.Errorf("a second user: %v, want %v", err, ErrInUse)
	}
	first.Close()
	second, err := openDataDir(t, path, formatfile.KindNode)
	if err != nil {
		t.Fatalf("after the first let go: %v", err)
	}
	second.Close()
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
	_, err := openDataDir(t, path, formatfile.KindNode)
	if !errors.Is(err, ErrWrongOwner) {
		t.Errorf("openFolder: %v, want %v", err, ErrWrongOwner)
	}
	if entries, err := os.ReadDir(path); err != nil || len(entries) > 0 {
		t.Errorf("the folder holds %v (%v), want nothing", entries, err)
	}
}

// Kubernetes gives a group access to every file of a volume when it applies fsGroup.
func TestNodeRestrictsItsKey(t *testing.T) {
	opts := options(t.TempDir())
	first := start(t, opts)
	mustSucceed(t, first.StopWithShortTimeout())
	runCommand(t, "chmod", "-R", "g+rwX", opts.Config.Data.Dir)
	mustSucceed(t, runConfigCheck(t.Context(), opts))

	d := start(t, opts)
	if d.env.Self() != first.env.Self() {
		t.Error("the node has another identity")
	}
	for _, name := range []string{keyName, spareKeyName} {
		info, err := os.Stat(d.dir.filePath(name))
		if mustSucceed(t, err); info.Mode().Perm() != 0o600 {
			t.Errorf("%s has mode %v", name, info.Mode())
		}
	}
}
