//go:build linux

package damage

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// A renamed constant must fail here, and not only when somebody next runs the matrix.
func TestConstantEditsMatch(t *testing.T) {
	if _, err := editSources("../../.."); err != nil {
		t.Error(err)
	}
}

func TestTargetOf(t *testing.T) {
	for _, c := range []struct {
		path  string
		isDir bool
		want  string
	}{
		{path: "data/blocks", isDir: true, want: "disk/"},
		{path: "disk2/blocks/0f", isDir: true, want: "disk/blocks/XX/"},
		{path: "data/blocks/blocks/0f/" + strings.Repeat("0f", 32), want: "disk/blocks/XX/HASH"},
		{
			path: "data/snapshots/2026-11-26T23-00-13.120Z.db-values/00000000000000a1",
			want: "data/snapshots/TIME.db-values/ID",
		},
		{path: "disk1/packs/0000000002-" + strings.Repeat("0f", 16) + ".pack", want: targetPack},
		{path: "data/A-NEW-KIND", want: "data/A-NEW-KIND"},
	} {
		if got := targetOf(c.path, c.isDir); got != c.want {
			t.Errorf("%s is %s, want %s", c.path, got, c.want)
		}
	}
}

// A commit that falls between two checkpoints of one node must not add cells that are impossible on the others.
func TestPlanIgnoresLogWrittenByChance(t *testing.T) {
	plan := func(chanceContent string) map[string][]settings {
		parent := t.TempDir()
		templateFor := func(s settings) template { return newTemplate(parent, 1, s) }
		for _, s := range allSettings() {
			content := chanceContent
			if s.value(dimDisks) == "inside" {
				content = "records"
			}
			path := filepath.Join(templateFor(s).machineDir(s.value(dimStop), 0), targetOddLog)
			err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(content), 0o600))
			if err != nil {
				t.Fatal(err)
			}
		}

		m, err := planMatrix(templateFor)
		if err != nil {
			t.Fatal(err)
		}
		candidates := map[string][]settings{}
		for _, c := range m.cells {
			candidates[c.name()] = c.candidates
		}
		return candidates
	}

	usual := plan("")
	if diff := cmp.Diff(usual, plan("record")); diff != "" {
		t.Errorf("the plan depends on chance (-usual +written):\n%s", diff)
	}
	if len(usual["all-three:"+targetOddLog+":flipped-bit"]) == 0 {
		t.Error("no cell damages the content of the file")
	}
}

func TestDrawnSettingsHaveEveryPair(t *testing.T) {
	var cells []*cell
	for _, target := range []string{"a", "b", "c"} {
		for _, damage := range []string{"x", "y", "z"} {
			for _, s := range []scope{singleNode, oneOfThree, allThree} {
				cells = append(cells, &cell{Scope: s, Target: target, Damage: damage, candidates: allSettings()})
			}
		}
	}
	if covered, possible := drawSettings(cells, 1); covered != possible {
		t.Errorf("the cells have %d of %d pairs", covered, possible)
	}
	for _, s := range allSettings() {
		for d := range dimensionCount {
			for other := range d {
				hasPair := func(c *cell) bool { return c.Settings[d] == s[d] && c.Settings[other] == s[other] }
				if !slices.ContainsFunc(cells, hasPair) {
					t.Fatalf("no cell has the %s and %s of %s", dimensions[d].name, dimensions[other].name, s)
				}
			}
		}
	}
}

func TestFindCommand(t *testing.T) {
	for _, c := range []struct{ text, name, want string }{
		{text: "run granary disk adopt /mnt/a --yes, or --help", name: "disk adopt", want: "disk adopt /mnt/a --yes"},
		{text: "run `granary disk adopt '/mnt/a' --yes`, and", name: "disk adopt", want: "disk adopt /mnt/a --yes"},
		{text: "run granary layout remove abcd1234 and wait", name: "layout remove", want: "layout remove abcd1234"},
		{text: "check the disk", name: "scrub start", want: ""},
	} {
		if got := strings.Join(findCommand(c.text, c.name), " "); got != c.want {
			t.Errorf("found %q in %q, want %q", got, c.text, c.want)
		}
	}
}
