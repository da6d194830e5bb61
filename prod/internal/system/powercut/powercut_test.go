package powercut

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"granary/prod/internal/system/durable"
)

// TestEverySyncIsListed checks that each sync under prod has a test that fails without it, or a reason why none can.
// The tests themselves check that they do fail.
func TestEverySyncIsListed(t *testing.T) {
	sites, err := loadSites()
	if err != nil {
		t.Error(err)
	}
	tests, unused := findRecordingTests(t), parseTable(tableText)
	for _, s := range sites {
		delete(unused, s.name)
		if s.verdict == "" {
			t.Errorf("prod/%s:%d: %s lacks a line for: %s", s.file, s.line, tableName, s.name)
		} else if !strings.HasPrefix(s.verdict, "none: ") && !slices.Contains(tests, s.verdict) {
			t.Errorf("%s: %q is neither a reason nor a test without build tags that calls Record", s.name, s.verdict)
		}
	}
	for name := range unused {
		t.Errorf("%s lists a sync that does not exist: %s", tableName, name)
	}
}

// findRecordingTests returns the names of the tests that make a recording, and need no build tag.
func findRecordingTests(t *testing.T) (names []string) {
	tree, test := sourceTree(), regexp.MustCompile(`(?ms)^func (Test\w+)\(.*?^}`)
	err := fs.WalkDir(tree, ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, "_test.go") {
			return err
		}
		source, err := fs.ReadFile(tree, name)
		if text := string(source); strings.Contains(text, "powercut.Record(") && !strings.Contains(text, "//go:build") {
			for _, match := range test.FindAllStringSubmatch(text, -1) {
				if strings.Contains(match[0], ".Verify()") {
					names = append(names, match[1])
				}
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

func TestFindSites(t *testing.T) {
	for _, tt := range []struct{ code, wantSites, wantErr string }{
		{code: "durable.SyncDir(a)\ndurable.SyncDir(a)", wantSites: "p.f SyncDir(a), p.f SyncDir(a) 2"},
		{code: "durable.Commit(path, true, tx.Commit)", wantSites: "p.f Commit(path)"},
		{code: "store.Update(ctx, g)"},
		{code: "join(syncDir(a), syncDir(b))", wantErr: "one line"},
		{code: "file.Sync()", wantErr: "bypasses"},
		{code: "retry(file.Sync)", wantErr: "bypasses"},
		{code: "each(dirs, durable.SyncDir)", wantErr: "plain call"},
		{code: "os.OpenFile(path, os.O_SYNC, 0)", wantErr: "bypasses"},
		{code: "db.Update(g)", wantErr: "bypasses"},
		{code: "tx.Commit()", wantErr: "bypasses"},
	} {
		source := "package p\nimport \"go.etcd.io/bbolt\"\nfunc f() {\n" + tt.code + "\n}"
		sites, err := findSites(fstest.MapFS{"p/p.go": {Data: []byte(source)}}, nil)
		var names []string
		for _, s := range sites {
			names = append(names, s.name)
		}
		if (err != nil) != (tt.wantErr != "") || (err != nil && !strings.Contains(err.Error(), tt.wantErr)) ||
			(err == nil && strings.Join(names, ", ") != tt.wantSites) {
			t.Errorf("%s: found %q, %v", tt.code, names, err)
		}
	}
}

// TestStatesAfterCut checks the rules of the model on a directory that starts with the file "a".
func TestStatesAfterCut(t *testing.T) {
	write := func(name, sectors string) error {
		var content string
		for _, c := range sectors {
			content += strings.Repeat(string(c), sectorSize)
		}
		return os.WriteFile(name, []byte(content), 0o600)
	}
	syncFile := func(name string) error { return durable.SyncWith(name, nil) }
	commit := func(synced bool) error { return durable.Commit("a", synced, func() error { return write("a", "nn") }) }
	for _, tt := range []struct {
		name string
		run  func(*Recording) error
		want []string
	}{
		{
			name: "unsynced write",
			run:  func(*Recording) error { return write("a", "nn") },
			want: []string{"a=nn", "a=no", "a=on", "a=oo"},
		},
		{
			name: "synced write",
			run:  func(*Recording) error { return errors.Join(write("a", "nn"), syncFile("a")) },
			want: []string{"a=nn"},
		},
		{
			name: "synced file, unsynced entry",
			run:  func(*Recording) error { return errors.Join(write("b", "n"), syncFile("b")) },
			want: []string{"a=oo", "a=oo b=n"},
		},
		{
			name: "synced entry, unsynced file",
			run:  func(*Recording) error { return errors.Join(write("b", "nn"), durable.SyncDir(".")) },
			want: []string{"a=oo b=", "a=oo b=\x00n", "a=oo b=n", "a=oo b=n\x00", "a=oo b=nn"},
		},
		{
			name: "unordered entries",
			run:  func(*Recording) error { return errors.Join(write("b", ""), os.Remove("a")) },
			want: []string{"", "a=oo", "a=oo b=", "b="},
		},
		{name: "synced commit", run: func(*Recording) error { return commit(true) }, want: []string{"a=nn"}},
		{
			name: "unsynced commit",
			run:  func(*Recording) error { return commit(false) },
			want: []string{"a=nn", "a=no", "a=on", "a=oo"},
		},
		{
			name: "killed commit",
			run: func(r *Recording) error {
				r.Kill("a", func() { commit(true) })
				return nil
			},
			want: []string{"a=nn", "a=oo"},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root := t.TempDir()
			t.Chdir(root)
			err := write("a", "oo")
			r, states := Record(t, root), map[string]bool{}
			if err := errors.Join(err, tt.run(r)); err != nil {
				t.Fatal(err)
			}
			r.Promise("anything", func() error {
				paths, err := filepath.Glob(root + "/*")
				for i, path := range paths {
					content, _ := os.ReadFile(path)
					paths[i] = filepath.Base(path) + "="
					for sector := range slices.Chunk(content, sectorSize) {
						paths[i] += string(sector[:1])
					}
				}
				states[strings.Join(paths, " ")] = true
				return err
			})
			r.Verify()
			if got := slices.Sorted(maps.Keys(states)); !slices.Equal(got, tt.want) {
				t.Errorf("states %q, want %q", got, tt.want)
			}
		})
	}
}

// A promise is checked at every sync while it lasts, even if it holds again by the end.
func TestViolationBetweenPromises(t *testing.T) {
	root := t.TempDir()
	path := filepath.Join(root, "a")
	err := os.WriteFile(path, nil, 0o600)
	r := Record(t, root)
	r.Promise("the file exists", func() error { _, err := os.Stat(path); return err })
	err = errors.Join(err, os.Remove(path), durable.WriteFile(path, nil, func(string) error { return nil }))
	v, stop := r.startVerifier()
	defer stop()
	if found := v.findViolation(nil); err != nil || !strings.Contains(fmt.Sprint(found), "before the sync of") {
		t.Errorf("found %v, error %v", found, err)
	}
}
