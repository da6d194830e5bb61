package lint

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

// Every named uint8 type in an encoded field must implement codec.Enum, or unknown values would be accepted. Its
// constants must be in the file of the type, so that Known does not miss any.
func TestEncodedEnumsAreChecked(t *testing.T) {
	checked := map[string]bool{
		"replica.TableID":      true, // the registry rejects unknown tables
		"membership.DiskState": true, // advisory flags in pings
		"table.wireVote":       true, // an unknown vote counts as a failure
	}
	declaration := regexp.MustCompile(`^type (\w+) uint8`)
	method := regexp.MustCompile(`^func \(\w+ (\w+)\) Known\(`)
	field := regexp.MustCompile("([\\w.]+)\\]* +`.*cbor:")
	constant := regexp.MustCompile(`^(?:\t|const )\w+ +(\w+) += `)

	// These map types to files.
	declared := map[string]string{}
	used := map[string]string{}
	constants := map[string][]string{}

	tree := os.DirFS(rootOf(t))
	err := fs.WalkDir(tree, "core", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return err
		}
		pkg := path.Base(path.Dir(name)) + "."
		text, err := fs.ReadFile(tree, name)
		for line := range strings.Lines(string(text)) {
			if m := declaration.FindStringSubmatch(line); m != nil {
				declared[pkg+m[1]] = name
			} else if m := constant.FindStringSubmatch(line); m != nil {
				constants[pkg+m[1]] = append(constants[pkg+m[1]], name)
			} else if m := method.FindStringSubmatch(line); m != nil {
				checked[pkg+m[1]] = true
			} else if strings.Contains(line, "cbor:") {
				if m := field.FindStringSubmatch(line); m != nil {
					used[m[1]], used[pkg+m[1]] = name, name
				}
			}
		}
		return err
	})
	if err != nil || used["bucket.Versioning"] == "" {
		t.Fatalf("found no encoded enums: %v", err)
	}
	for typ, file := range used {
		if declared[typ] == "" {
			continue
		}
		for _, other := range constants[typ] {
			if other != declared[typ] {
				t.Errorf("%s has a constant of %s: move it to %s", other, typ, declared[typ])
			}
		}
		if !checked[typ] {
			t.Errorf("%s encodes %s, which has no method Known", file, typ)
		}
	}
}
