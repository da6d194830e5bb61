package lint

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// TestAdviceNamesExist checks that the replacements which the analyzer recommends are declared in core/rt.
func TestAdviceNamesExist(t *testing.T) {
	files, err := filepath.Glob("../../../../core/rt/*.go")
	if err != nil {
		t.Fatal(err)
	}
	declared := map[string]bool{}
	declaration := regexp.MustCompile(`(?m)^(?:type |func (?:\(.*?\) )?|\t)([A-Z]\w*)[ (\[]`)
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range declaration.FindAllSubmatch(text, -1) {
			declared[string(m[1])] = true
		}
	}
	advice := []string{insteadOfGo, insteadOfChan, insteadOfMap}
	for _, b := range bans {
		advice = append(advice, b.instead)
	}
	reference := regexp.MustCompile(`\b(?:rt|env|Waiter|Queue)\.([A-Z]\w*)`)
	for _, text := range advice {
		for _, m := range reference.FindAllStringSubmatch(text, -1) {
			if !declared[m[1]] {
				t.Errorf("%s does not exist, but is recommended in %q", m[0], text)
			}
		}
	}
}
