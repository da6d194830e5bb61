package tcp

import (
	"errors"
	"path/filepath"
	"testing"

	"granary/prod/internal/system/powercut"
)

// A node keeps the key that it has used, even if the process that created the key was killed.
func TestPowerCutsKeepNodeKey(t *testing.T) {
	root := t.TempDir()
	path := filepath.Join(root, "node.key")
	r := powercut.Record(t, root)
	r.Promise("the node has a key, or can create one", func() error {
		_, err := LoadOrCreateNodeKey(path, nil)
		return err
	})
	r.Kill(root, func() { LoadOrCreateNodeKey(path, nil) })
	used, err := LoadOrCreateNodeKey(path, nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Promise("the key is unchanged", func() error {
		id, err := LoadNodeKey(path, nil)
		if err == nil && id.Seed != used.Seed {
			err = errors.New("it differs")
		}
		return err
	})
	r.Verify()
}
