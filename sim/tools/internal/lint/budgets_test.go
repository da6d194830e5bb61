package lint

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"granary/core/lib/golden"
)

const (
	budgetsFile     = "budgets.txt"
	ceilingsHeading = "\n[ceilings]\n"
)

var resetCeilings = flag.Bool("reset-ceilings", false, "with -update: also raise and add the ceilings of pages")

// TestWordBudgets holds each hand-written page to its budget. budgets.txt explains the rules.
func TestWordBudgets(t *testing.T) {
	words := countWordsOfPages(t, rootOf(t))
	limits, ceilings, _ := strings.Cut(readText(t, budgetsFile), ceilingsHeading)
	b := budgets{limits: parseBudgets(t, limits), ceilings: parseBudgets(t, ceilings)}
	if golden.Updating() {
		b.fitCeilings(words, *resetCeilings)
		text := limits + ceilingsHeading
		for _, c := range b.ceilings {
			text += fmt.Sprintf("%5d %s\n", c.words, c.pattern)
		}
		golden.Check(t, budgetsFile, text)
	}
	for _, problem := range b.check(words) {
		t.Errorf("%s: see \"Documentation\" in CONTRIBUTING.md, and %s", problem, budgetsFile)
	}
}

func TestCeilingsRiseOnlyWhenReset(t *testing.T) {
	b := budgets{
		limits:   parseBudgets(t, "# A comment.\n50 a/fits.md\n100 a/*.md\n10 **/DESIGN.md\n"),
		ceilings: parseBudgets(t, "400 a/cut.md\n400 a/done.md\n400 a/gone.md\n400 grown.md\n"),
	}
	words := map[string]int{
		"a/fits.md":     50,
		"a/cut.md":      200,
		"a/done.md":     100,
		"a/b/DESIGN.md": 11,
		"grown.md":      500,
		"new.md":        1,
	}
	want := []string{"a/b/DESIGN.md has 11 words, at most 10", "grown.md has 500 words, at most 400",
		"new.md has no budget"}
	if diff := cmp.Diff(want, b.check(words)); diff != "" {
		t.Errorf("problems (-want +got):\n%s", diff)
	}

	b.fitCeilings(words, false)
	if want := []budget{{206, "a/cut.md"}, {400, "grown.md"}}; !slices.Equal(b.ceilings, want) {
		t.Errorf("the lowered ceilings are %v, want %v", b.ceilings, want)
	}
	b.fitCeilings(words, true)
	if problems := b.check(words); problems != nil {
		t.Errorf("after a reset: %q", problems)
	}
}

// budget is the number of words that each page which matches a pattern may have.
type budget struct {
	words   int
	pattern string
}

// budgets holds the final limits, and the ceilings of the pages that do not meet theirs yet.
type budgets struct{ limits, ceilings []budget }

func parseBudgets(t *testing.T, text string) (list []budget) {
	for line := range strings.Lines(text) {
		if strings.TrimSpace(line) == "" || line[0] == '#' {
			continue
		}
		var b budget
		if _, err := fmt.Sscan(line, &b.words, &b.pattern); err != nil {
			t.Fatalf("%s: %q: %v", budgetsFile, line, err)
		}
		list = append(list, b)
	}
	return list
}

// findBudget returns the words of the first budget that matches a page, or 0.
func findBudget(list []budget, page string) int {
	for _, b := range list {
		name := page
		pattern, isAnywhere := strings.CutPrefix(b.pattern, "**/")
		if isAnywhere {
			name = path.Base(page)
		}
		if matches, _ := path.Match(pattern, name); matches { // an invalid pattern leaves its pages without a budget
			return b.words
		}
	}
	return 0
}

// check reports the pages that exceed their budget or have none, given the words of each page.
func (b budgets) check(words map[string]int) (problems []string) {
	for _, page := range slices.Sorted(maps.Keys(words)) {
		allowed := max(findBudget(b.limits, page), findBudget(b.ceilings, page))
		if allowed == 0 {
			problems = append(problems, page+" has no budget")
		} else if words[page] > allowed {
			problems = append(problems, fmt.Sprintf("%s has %d words, at most %d", page, words[page], allowed))
		}
	}
	return problems
}

// fitCeilings puts a ceiling 3 % above each page that misses its limit, and drops all others. Unless mayRise is set,
// it neither raises nor adds one.
func (b *budgets) fitCeilings(words map[string]int, mayRise bool) {
	var fitted []budget
	for _, page := range slices.Sorted(maps.Keys(words)) {
		ceiling := words[page] * 103 / 100
		if !mayRise {
			ceiling = min(ceiling, findBudget(b.ceilings, page))
		}
		if ceiling > 0 && words[page] > findBudget(b.limits, page) {
			fitted = append(fitted, budget{ceiling, page})
		}
	}
	b.ceilings = fitted
}

// countWordsOfPages counts the words, as wc -w does, of each page or template of a page that is not generated.
func countWordsOfPages(t *testing.T, root string) map[string]int {
	if _, err := os.Stat(filepath.Join(root, ".git")); err != nil {
		t.Skip("only git can tell which pages are generated:", err)
	}
	list, err := exec.Command("git", "-C", root, "ls-files", "-z", "--cached", "--others", "--exclude-standard",
		":(attr:!linguist-generated)*.md", "*.md.tmpl").Output()
	if err != nil || len(list) == 0 {
		t.Fatalf("list the pages with git: %v", err)
	}
	words := map[string]int{}
	for page := range strings.SplitSeq(strings.TrimSuffix(string(list), "\x00"), "\x00") {
		text, err := os.ReadFile(filepath.Join(root, page))
		if errors.Is(err, fs.ErrNotExist) { // git has not been told of the deletion yet
			continue
		} else if err != nil {
			t.Fatal(err)
		}
		words[page] = len(strings.Fields(string(text)))
	}
	return words
}
