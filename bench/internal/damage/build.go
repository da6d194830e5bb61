//go:build linux

package damage

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"

	"granary/bench/content"
	"granary/core/store/block"
)

// Setting one of these environment variables lowers a threshold of the test binary: see
// prod/cmd/granary/damage.go, which also has its timers for snapshots.
const (
	verifyThresholdVar   = "DAMAGE_ABOVE_VERIFY_SIZE"
	snapshotThresholdVar = "DAMAGE_ABOVE_SNAPSHOT_SIZE"
	diskSnapshotVar      = "DAMAGE_FREQUENT_DISK_SNAPSHOTS"
)

// constantEdits change numbers, so that the test binary makes the same decisions as a release, but sooner. The last one
// makes it write both packs and block files on any file system, as isPacked describes. Each pattern must match in a Go
// file of its directory, and its first group is kept.
var constantEdits = []struct{ dir, pattern, value string }{
	{dir: "core/store/block/local", pattern: `(\bscrubGrace += ).*`, value: "time.Second"},
	{
		dir:     "core/store/block/repair",
		pattern: `(\bresyncBackoff = ).*`,
		value:   "rt.Backoff{Min: time.Second, Max: 4 * time.Second}",
	},
	{dir: "core/store/object/reclaim", pattern: `(\bOrphanStartDelay += ).*`, value: "time.Second"},
	{dir: "prod/internal/config", pattern: `(\brequestTimeMin += ).*`, value: "time.Second"},
	{dir: "prod/internal/storage/diskfs", pattern: `(\breturn )d\.writesPacks\(\)`, value: "h[31]%2 == 0"},
}

// isPacked reports whether the test binary stores a content of one block in a pack.
func isPacked(c content.Content) bool { return block.HashOf(c.Bytes())[31]%2 == 0 }

// editSources returns the content of the files that the test binary replaces in the repository in root.
func editSources(root string) (map[string][]byte, error) {
	edited := map[string][]byte{}
	for _, e := range constantEdits {
		paths, err := filepath.Glob(filepath.Join(root, e.dir, "*.go"))
		if err != nil {
			return nil, err
		}
		pattern, matched := regexp.MustCompile(e.pattern), false
		for _, path := range paths {
			text, ok := edited[path]
			if !ok {
				if text, err = os.ReadFile(path); err != nil {
					return nil, err
				}
			}
			if pattern.Match(text) {
				edited[path], matched = pattern.ReplaceAll(text, []byte("${1}"+e.value)), true
			}
		}
		if !matched {
			return nil, fmt.Errorf("%s no longer matches in %s: update constantEdits", e.pattern, e.dir)
		}
	}
	return edited, nil
}

// buildGranary compiles the test binary from the repository in the current directory, with an overlay in
// tempDir.
func buildGranary(ctx context.Context, binary, tempDir string) error {
	edited, err := editSources(".")
	if err != nil {
		return err
	}
	replace := map[string]string{}
	for path, text := range edited {
		replace[path] = filepath.Join(tempDir, fmt.Sprintf("overlay%d.go", len(replace)))
		if err := os.WriteFile(replace[path], text, 0o600); err != nil {
			return err
		}
	}
	overlay := filepath.Join(tempDir, "overlay.json")
	if err := writeJSON(overlay, map[string]any{"Replace": replace}); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "go", "build", "-tags", "damage", "-overlay", overlay, "-o", binary,
		"./prod/cmd/granary")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	return cmd.Run()
}

func writeJSON(path string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o600)
}
