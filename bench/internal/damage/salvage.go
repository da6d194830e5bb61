//go:build linux

package damage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"granary/bench/content"
)

// salvageCopy returns the objects that granary salvage finds in a copy of the damaged machines, including all
// of their snapshots.
func (t *trial) salvageCopy(ctx context.Context) (objects, error) {
	dir, err := os.MkdirTemp(t.root, "salvage")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	source, out := filepath.Join(dir, "copy"), filepath.Join(dir, "out")
	err = whileFrozen(ctx, t.damaged, func() error {
		err := os.Mkdir(source, 0o700)
		for _, m := range t.damaged {
			err = errors.Join(err, (&treeCopier{}).copyTree(filepath.Join(source, m.Name), m.dir))
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	// Salvage reads a snapshot completely only if it is named.
	inDataDir, _ := filepath.Glob(source + "/*/data/snapshots/*.db")
	onDisks, _ := filepath.Glob(source + "/*/disk?/snapshot/metadata.db")
	args := slices.Concat([]string{"salvage", "--to", out, "--key-file", t.keyFile(), source}, inDataDir, onDisks)
	_, err = t.damaged[0].RunCommand(ctx, args...)
	found, readErr := readSalvaged(out)
	t.logf("salvage found %d of %d objects", len(found.current()), len(acknowledged.current()))
	if err != nil { // expected if objects are lost; the rules judge the result
		for line := range strings.Lines(err.Error()) {
			if strings.Contains(line, "warning: ") || strings.HasPrefix(line, "granary: ") {
				t.logf("%s", strings.TrimSpace(line))
			}
		}
	}
	return found, readErr
}

// readSalvaged returns the complete objects in a destination of granary salvage, which need not exist.
func readSalvaged(dir string) (objects, error) {
	found := objects{}
	manifest, err := os.ReadFile(filepath.Join(dir, "manifest.jsonl"))
	if errors.Is(err, os.ErrNotExist) {
		return found, nil
	}
	for line := range strings.Lines(string(manifest)) {
		var entry struct{ Result, Bucket, Key, Path string }
		if err := json.Unmarshal([]byte(line), &entry); err != nil {
			return nil, err
		}
		if (entry.Result != "recovered" && entry.Result != "stale") || entry.Bucket == probeBucket {
			continue
		}
		f, err := os.Open(filepath.Join(dir, entry.Path))
		if err != nil {
			return nil, err
		}
		c, err := content.ReadAndVerify(f)
		f.Close()
		if err != nil {
			return nil, fmt.Errorf("salvage wrote wrong bytes to %s: %w", entry.Path, err)
		}

		// The content identifies the object even if the name of its bucket is lost.
		for _, w := range history {
			if _, key := w.name.split(); w.content == c && key == entry.Key {
				found[w.name] = c
			}
		}
	}
	return found, err
}
