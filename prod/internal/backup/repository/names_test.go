package repository

import (
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// awkwardNames has keys in ascending order, and their file names if those differ. H stands for a hash.
var awkwardNames = [][2]string{
	{"%", "%%~H"}, {"../../x", "%../%../x"}, {`..\x`, ".._x%~H"}, {".kopiaignore"}, {"/x", "%/x"}, {"100% a%20b\\\n"},
	{"CACHEDIR.TAG"}, {"a"}, {"a%folder", "a%folder%~H"}, {"a.kopia-entry", "a.kopia-entry%~H"},
	{"a/b", "a%folder/b"}, {"d/", "d/%"}, {"d//x", "d/%%folder/x"}, {"n\x00", "n_%~H"},
	{strings.Repeat("x", 255)}, {strings.Repeat("x", 256), strings.Repeat("x", 150) + "%~H"}, {"é"},
}

func TestNames(t *testing.T) {
	var n Namer
	hash := regexp.MustCompile("[0-9a-f]{32}")
	for _, c := range awkwardNames {
		if c[1] == "" {
			c[1] = c[0]
		}
		got, _, err := n.Name(Entry{Path: "b/" + c[0], Size: 1})
		if err != nil || hash.ReplaceAllString(got, "H") != "b/"+c[1] {
			t.Errorf("%q: got %q and %v, want %q", c[0], got, err, c[1])
		}
	}
	for _, paths := range []string{"b/2 b/1", "b/1 b/1", "b/1 a/1 b/2", "b/1 b"} {
		var n Namer
		for i, p := range strings.Fields(paths) {
			if _, _, err := n.Name(Entry{Path: p}); (err != nil) != (i == strings.Count(paths, " ")) {
				t.Errorf("%s in %s: %v", p, paths, err)
			}
		}
	}
}

func TestNamesNeverCollide(t *testing.T) {
	pieces := []string{"/", "/", "a", ".", "%", folderSuffix, "\xff", escapeName("%", ""), strings.Repeat("é", 126),
		strings.Repeat("%/", 150)}
	join := func(s []string) string { return strings.Join(s, "") }
	key := rapid.Map(rapid.SliceOfN(rapid.SampledFrom(pieces), 0, 4), join)
	rapid.Check(t, func(t *rapid.T) {
		keys := rapid.SliceOfNDistinct(key, 20, 60, rapid.ID).Draw(t, "keys")
		slices.Sort(keys)
		var n Namer
		isFolder, previous := map[string]bool{}, ""
		for _, k := range keys {
			for _, version := range []string{"1", "", "2"} {
				name, isDir, err := n.Name(Entry{Path: k, Version: version, Size: int64(len(k) % 2)})
				if err != nil || !fs.ValidPath(name) || len(name) > 3000 {
					t.Fatalf("%q: %q, %v", k, name, err)
				}
				for p := name; p != "."; p, isDir = path.Dir(p), true {
					wasDir, seen := isFolder[p]
					stillOpen := wasDir && isDir && strings.HasPrefix(previous+"/", p+"/")
					if (seen && !stillOpen) || len(path.Base(p)) > nameSizeMax {
						t.Fatalf("%q: cannot create %q", k, p)
					} else if seen {
						break
					}
					isFolder[p] = isDir
				}
				previous = name
			}
		}
	})
}
