package conditional

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestEveryRuleNamesAMutant keeps DESIGN.md and sim/mutants in step: each rule names a mutant, each named
// mutant exists, and each mutant of conditional writes belongs to a rule.
func TestEveryRuleNamesAMutant(t *testing.T) {
	page, err := os.ReadFile("DESIGN.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## Rules\n")
	section, _, _ = strings.Cut(section, "\n## ")

	named := map[string]bool{}
	for i, rule := range regexp.MustCompile(`\n\d+\. `).Split(section, -1)[1:] {
		rule, _, _ = strings.Cut(rule, "\n\n")
		_, list, _ := strings.Cut(rule, "Mutant")
		mutants := regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(list, -1)
		if len(mutants) == 0 {
			t.Errorf("rule %d names no mutant", i+1)
		}
		for _, m := range mutants {
			patch := patchOf(m[1])
			named[patch] = true
			if _, err := os.Stat(patch); err != nil {
				t.Errorf("rule %d: %v", i+1, err)
			}
		}
	}

	patches, err := filepath.Glob(patchOf("*"))
	if err != nil {
		t.Fatal(err)
	}
	for _, patch := range patches {
		if !named[patch] {
			t.Errorf("no rule names %s", patch)
		}
	}
}

// patchOf returns the path of a mutant that DESIGN.md names.
func patchOf(mutant string) string {
	if !strings.Contains(mutant, ": ") {
		mutant = "conditional: " + mutant
	}
	name := strings.NewReplacer("revert: ", "reverts/", ": ", "-", " ", "-").Replace(mutant)
	return filepath.Join("../../../../../sim/mutants", name+".patch")
}
