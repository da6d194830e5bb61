// Command nextlevel writes an overlay for the go command that turns the source tree into an imaginary next release.
// That release supports feature level membership.LevelMax+1, which adds a field to bucket rows and moves the bucket
// index to other keys in the background. Upgrades can thus be tested before any real level depends on them.
//
// The overlay adds the files in testdata to their packages, and connects them with a few edits, so the released
// code contains no trace of it. Run it from the repository root, as make e2e does:
//
//	go run ./sim/cmd/nextlevel
//	go build -overlay bin/_nextlevel/overlay.json ./prod/cmd/granary
package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
)

const overlayDir = "bin/_nextlevel" // the underscore excludes it from ./...

// addedFiles maps the files that the overlay adds to their sources.
var addedFiles = map[string]string{
	"core/store/bucket/nextlevel.go":          "sim/cmd/nextlevel/testdata/bucket.go",
	"sim/world/integration/nextlevel_test.go": "sim/cmd/nextlevel/testdata/world_test.go",
}

// edits are the changes to existing files. Each pattern must match in at least one of its files.
var edits = []struct{ files, pattern, replacement string }{
	// LevelMax is raised where it is used, because changing its package would recompile nearly all others.
	{"core/node/*.go", `membership\.LevelMax`, "($0 + 1)"},
	{"prod/internal/cli/*.go", `membership\.LevelMax`, "($0 + 1)"},
	{"prod/internal/storage/datadir/*.go", `membership\.LevelMax`, "($0 + 1)"},
	{"prod/internal/storage/datadir/internal/*/*.go", `membership\.LevelMax`, "($0 + 1)"},
	{"core/node/node.go", `func \(n \*Node\) Start\(\) {`, "$0 n.buckets.StartNextLevel(n.cluster, n.kv);"},
	{"core/store/bucket/store.go", `type Store struct {`, "$0 nextLevelEnabled func() bool;"},

	// The new field.
	{"core/store/bucket/rows.go", `type bucketIncarnation struct {`,
		"$0 Origin string `cbor:\"999,keyasint,omitempty\"`;"},
	{"core/store/bucket/store.go", `with\.Incarnation\.ID = true, id`,
		"$0; with.Incarnation.Origin = s.originOfNewBucket(name)"},

	// The new key layout.
	{"core/store/bucket/search.go", `r\.Records\(\)`, "(indexReader{$0})"},
	{"core/store/bucket/index.go", `tx\.Records\(\)`, "newIndexWriter($0)"},
	{"core/store/bucket/index.go", `CheckIndex\(store kv\.Reader.* {`, "$0 store = checkIndexLayout(store, fault);"},
	{"core/store/bucket/index.go", `func CheckRecord\(key.* {`, "$0 if isNextLevelKey(key) { return true, nil };"},
	{"core/node/localrecords.go", `var localRecords = .*{`,
		`$0 {"\x01next-level/", vital, changesWithWork, bucket.CheckRecord},`},
}

func main() {
	if err := writeOverlay(overlayDir); err != nil {
		fmt.Fprintln(os.Stderr, "nextlevel:", err)
		os.Exit(1)
	}
}

// applyEdits returns the new content of each edited file.
func applyEdits() (map[string][]byte, error) {
	edited := map[string][]byte{}
	for _, e := range edits {
		paths, err := filepath.Glob(e.files)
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
				edited[path], matched = pattern.ReplaceAll(text, []byte(e.replacement)), true
			}
		}
		if !matched {
			return nil, fmt.Errorf("%s no longer matches in %s: update the edit", e.pattern, e.files)
		}
	}
	return edited, nil
}

func writeOverlay(dir string) error {
	edited, err := applyEdits()
	if err != nil {
		return err
	}
	replace := maps.Clone(addedFiles)
	for _, path := range slices.Sorted(maps.Keys(edited)) {
		replace[path] = filepath.Join(dir, path)
		if err := os.MkdirAll(filepath.Dir(replace[path]), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(replace[path], edited[path], 0o644); err != nil {
			return err
		}
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "overlay.json"), text, 0o644)
}
