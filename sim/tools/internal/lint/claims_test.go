package lint

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"
)

const claimIndex = "experiments/README.md"

var (
	claimSection = regexp.MustCompile(`(?m)^### (.*)\n((?:[^#\n].*\n|\n)*)`)
	claimField   = regexp.MustCompile(`(?m)^\* \*\*([\w-]+):\*\* (.*(?:\n  .*)*)`)
	testLink     = regexp.MustCompile(`\[(Test\w+)\]\(([^)]+)\)`)
	codeLink     = regexp.MustCompile(`\[(?:(\w+)\.)?(\w+)\]\(([^)]+\.go)\)`)
	testCommand  = regexp.MustCompile("^`go test -run '?([^' ]+)'? ([^`]+)`$")
)

// TestClaimIndex checks that every claim in experiments/README.md names existing code, tests and figures, that
// its command runs its tests, and that the index lists every experiment.
func TestClaimIndex(t *testing.T) {
	for _, problem := range checkClaimIndex(os.DirFS(rootOf(t))) {
		t.Errorf("%s: %s", claimIndex, problem)
	}
}

func TestClaimIndexReportsProblems(t *testing.T) {
	const page = `# Index
### Good
* **Code:** [T](a/a.go), [T.Join](a/a.go), [Join](a/a.go)
* **Test:** [TestA](a/a_test.go)
* **Counter-example:** None.
* **Figure:** [figure](a/README.md)
* **Command:** ` + "`go test -run 'A|X' ./...`" + `
* **Verdict:** Confirmed.
### Bad
* **Code:** [U.Join](a/a.go), [Joi](a/a.go)
* **Test:** [TestA](a/a_test.go),
  [TestGone](a/a_test.go)
* **Counter-example:** [TestSlow](a/a_test.go)
* **Figure:** [figure](a/gone.svg)
* **Command:** ` + "`go test -run Test ./core/...`" + `
### Untested
* **Test:** None.
`
	tree := fstest.MapFS{
		claimIndex:                {Data: []byte(page)},
		"experiments/a/README.md": {},
		"experiments/b/README.md": {},
		"experiments/a/a.go":      {Data: []byte("type T[V any] int\nfunc (t *T[V]) Join() {}\n")},
		"experiments/a/a_test.go": {Data: []byte("\nfunc TestA(t) {\n}\n\nfunc TestSlow(t) {\n\tt.Skip()\n}\n")},
	}
	want := []string{
		`"Bad": no Verdict`, `"Bad": the command does not run TestA`, `"Bad": a/a_test.go has no TestGone`,
		`"Bad": TestSlow skips itself`, `"Bad": no figure a/gone.svg`,
		`"Bad": no declaration for [U.Join](a/a.go)`, `"Bad": no declaration for [Joi](a/a.go)`,
		`"Untested": no Counter-example`, `"Untested": no Figure`, `"Untested": no Command`,
		`"Untested": no Verdict`, `"Untested": no test`, `"Untested": no code`, "no link to b/README.md",
	}
	if diff := cmp.Diff(want, checkClaimIndex(tree)); diff != "" {
		t.Errorf("problems (-want +got):\n%s", diff)
	}
}

func checkClaimIndex(tree fs.FS) (problems []string) {
	page, err := fs.ReadFile(tree, claimIndex)
	claims := claimSection.FindAllStringSubmatch(string(page), -1)
	if len(claims) == 0 {
		return []string{fmt.Sprint("no claims: ", err)}
	}
	for _, claim := range claims {
		for _, problem := range checkClaim(tree, claim[2]) {
			problems = append(problems, fmt.Sprintf("%q: %s", claim[1], problem))
		}
	}
	experiments, _ := fs.Glob(tree, "experiments/*/README.md") // the pattern is valid
	for _, name := range experiments {
		if name = strings.TrimPrefix(name, "experiments/"); !slices.Contains(relativeLinks(string(page)), name) {
			problems = append(problems, "no link to "+name)
		}
	}
	return problems
}

func checkClaim(tree fs.FS, text string) (problems []string) {
	fields := map[string]string{}
	for _, m := range claimField.FindAllStringSubmatch(text, -1) {
		fields[m[1]] = m[2]
	}
	for _, name := range []string{"Counter-example", "Figure", "Command", "Verdict"} {
		if fields[name] == "" {
			problems = append(problems, "no "+name)
		}
	}
	if !testLink.MatchString(fields["Test"]) {
		problems = append(problems, "no test")
	}
	for _, link := range testLink.FindAllStringSubmatch(text, -1) {
		name, file := link[1], path.Join("experiments", link[2])
		source, _ := fs.ReadFile(tree, file) // a missing file has no tests
		_, body, found := strings.Cut(string(source), "\nfunc "+name+"(")
		body, _, _ = strings.Cut(body, "\n}\n")
		switch {
		case !found:
			problems = append(problems, link[2]+" has no "+name)
		case strings.Contains(body, "t.Skip"): // not testtier.SkipSlow, which skips nothing under -run
			problems = append(problems, name+" skips itself")
		case !commandRuns(fields["Command"], name, path.Dir(file)):
			problems = append(problems, "the command does not run "+name)
		}
	}
	for _, figure := range relativeLinks(fields["Figure"]) {
		if !targetExists(tree, path.Join("experiments", figure), "") {
			problems = append(problems, "no figure "+figure)
		}
	}
	return append(problems, checkCodeLinks(tree, fields["Code"])...)
}

// checkCodeLinks checks that each link of the form [Name](file.go) or [Type.Method](file.go) leads to a declaration.
func checkCodeLinks(tree fs.FS, text string) (problems []string) {
	if !codeLink.MatchString(text) {
		return []string{"no code"}
	}
	for _, link := range codeLink.FindAllStringSubmatch(text, -1) {
		prefix := `(type|func|func \([^)]*\))`
		if receiver := link[1]; receiver != "" {
			prefix = `func \(\w+ \*?` + receiver + `\b[^)]*\)`
		}
		source, _ := fs.ReadFile(tree, path.Join("experiments", link[3])) // a missing file declares nothing
		if !regexp.MustCompile(`(?m)^` + prefix + ` ` + link[2] + `\b`).Match(source) {
			problems = append(problems, "no declaration for "+link[0])
		}
	}
	return problems
}

// commandRuns reports whether a "go test -run" command selects a test of the package in dir.
func commandRuns(command, test, dir string) bool {
	m := testCommand.FindStringSubmatch(command)
	if m == nil {
		return false
	}
	selected, _ := regexp.MatchString(m[1], test) // an invalid pattern selects nothing
	return selected && slices.ContainsFunc(strings.Fields(m[2]), func(pattern string) bool {
		parent, recursive := strings.CutSuffix(pattern, "/...")
		return parent == "./"+dir || (recursive && isUnder("./"+dir, parent))
	})
}
