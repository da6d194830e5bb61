package salvage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"granary/core/store/object/model"
	"granary/prod/internal/system/powercut"
)

func TestPowerCutsInSalvage(t *testing.T) {
	root := t.TempDir()
	folder := filepath.Join(root, "new", "destination")
	checkManifest := func() error { _, err := os.Stat(filepath.Join(folder, ManifestName)); return err }
	checkObject := func() error {
		if content, err := os.ReadFile(filepath.Join(folder, "objects/b/key")); string(content) != "content" {
			return fmt.Errorf("the object has %q: %v", content, err)
		}
		return nil
	}
	r := powercut.Record(t, root)
	r.Promise("a manifest implies its objects", func() error {
		if checkManifest() != nil {
			return nil
		}
		return checkObject()
	})

	d, err := createDestination(folder)
	if err != nil {
		t.Fatal(err)
	}
	e := Entry{Result: Recovered, Bucket: "b", Key: "key", Size: new(int64(len("content")))}
	extents := slices.Values([]model.SalvagedExtent{{Size: *e.Size, Data: []byte("content")}})
	if err := d.finish(d.writeObject(t.Context(), &e, extents)); err != nil {
		t.Fatal(err)
	}
	r.Promise("the result is complete", func() error { return errors.Join(checkManifest(), checkObject()) })
	r.Verify()
}
