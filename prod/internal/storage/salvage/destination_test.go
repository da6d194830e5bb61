package salvage

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"granary/core/store/object/model"
)

// TestHostileKeys checks rule 5.
func TestHostileKeys(t *testing.T) {
	folder := t.TempDir()
	d, err := createDestination(folder)
	if err != nil {
		t.Fatal(err)
	}
	defer d.finish(nil)
	ordinary := []string{"a", "A", "100% é:?.jpg", "x/y/.z", ManifestName, tempName}
	keys := slices.Concat(ordinary, []string{"a/b", "a/b/c", "a/", "a//b", "x", "/a", ".", "..", "./a", "../../../a",
		"x/../a", "/etc/passwd", "nul\x00", "nul\n", "\x1b[2J", "\xff", strings.Repeat("é", 500) + "1",
		strings.Repeat("é", 500) + "2", strings.Repeat("/", 1024), strings.Repeat("d/", 511) + "f",
		fileName("a", "a", 1) + "/b", fileName("..", "..", 0)})
	paths := map[string]string{}
	for _, key := range keys {
		e := Entry{Result: Recovered, Bucket: "b", Key: key, Size: new(int64(len(key)))}
		extents := slices.Values([]model.SalvagedExtent{{Size: *e.Size, Data: []byte(key)}})
		if err := d.writeObject(t.Context(), &e, extents); err != nil {
			t.Fatalf("%.40q: %v", key, err)
		}
		paths[key] = e.Path
	}
	for key, path := range paths {
		content, err := os.ReadFile(filepath.Join(folder, path))
		name, inside := strings.CutPrefix(filepath.Clean(path), "objects/b/")
		if string(content) != key || !inside || (slices.Contains(ordinary, key) && name != key) {
			t.Errorf("%.40q is at %.80q, which holds %.40q: %v", key, path, content, err)
		}
	}
}
