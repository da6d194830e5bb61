package config

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestSetDisks(t *testing.T) {
	const list = `disks = ["/a", "/b \"c\"=1T"]` + "\n"
	for _, c := range []struct{ name, text, want string }{
		{"empty", "", "\n[data]\n" + list},
		{"no section", "[log]\nlevel = 'warn'", "[log]\nlevel = 'warn'\n\n[data]\n" + list},
		{"empty section", "[data] # mine\n[log]\n", "[data] # mine\n" + list + "[log]\n"},
		{"comments", "# top\n[data]\ndir = '/d' # here\n\n# next\n[log]\n",
			"# top\n[data]\ndir = '/d' # here\n" + list + "\n# next\n[log]\n"},
		{"block_dir", "[data]\nblock_dir = '/a'\nfsync = true\n", "[data]\nfsync = true\n" + list},
		{"several lines", "[data]\ndisks = [\n  '/a', # ]\n]\n[log]\n", "[data]\n" + list + "[log]\n"},
		{"dotted keys", "data.dir = '/d'\n[log]\n", "data.dir = '/d'\ndata." + list + "[log]\n"},
		{"inline table", "data = {dir = '/d'}\n", ""},
	} {
		got, err := SetDisks(c.text, []string{"/a", `/b "c"=1T`})
		if got != c.want || errors.Is(err, ErrNotEditable) != (c.want == "") {
			t.Errorf("%s: got %q, %v; want %q", c.name, got, err, c.want)
		}
	}
}

func TestFindDataDir(t *testing.T) {
	path := filepath.Join(t.TempDir(), FileName)
	for text, want := range map[string]string{
		"[data]\ndir = '/d'\n[log]\nlevle = 'debug'\n":       "/d",
		"[log]\nlevel = debug\n[node\n[data]\ndir = '/d'\n":  "/d",
		"[data]\ndir = '/d'\n[data]\ndisks = ['/a', '/b'\n":  "/d",
		"[data]\ndri = '/d'\n":                               "",
		"[data]\ndir = /d\n":                                 "",
		"[data]\ndir = 'd'\n[s3]\nlisten = '0.0.0.0:3900'\n": filepath.Join(filepath.Dir(path), "d"),
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := FindDataDir(Sources{File: path}); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
