package lint

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"

	"granary/sim/testtier"
)

const (
	promisePage = "docs/reference/consistency.md"
	// conditionalPage has rules that correspond exactly to the mutants with the prefix "conditional:".
	conditionalPage = "core/store/table/internal/conditional/DESIGN.md"
)

// notPromises are the beginnings of the paragraphs and tables of promisePage that need no checker.
var notPromises = []string{
	"#", "Below [feature level]", "In a few cases", "A lock built on",
	"| Request | Steps |", // the paragraph above the table names the model of these steps
}

var (
	// evidenceDecl matches the declaration of a function or of a kind of violation.
	evidenceDecl = regexp.MustCompile(`(?m)^func (\w+)\(|^(?:\t|const )(\w+) +ViolationKind = `)
	// evidenceName matches a test, a case of a shared suite, or a checker, with the name of its package if it has one.
	evidenceName = regexp.MustCompile("`(?:(?:(\\w+)\\.)?((?:Test|Fuzz|test)[A-Z]\\w*)|(check)\\.([A-Z]\\w*))`")
	mutantList   = regexp.MustCompile("Mutants?:((?:\\s+`[^`]+`,?)+)")
	quotedName   = regexp.MustCompile("`([^`]+)`")
	// numberedItem matches an item of a numbered list with its indented lines.
	numberedItem = regexp.MustCompile(`(?m)^(\d+)\. .*(?:\n+ +\S.*)*`)
	listHeading  = regexp.MustCompile(`(?m)^(#+) (Invariants|Rules)$`)
	htmlNote     = regexp.MustCompile(`<!--.*?-->`)
)

// TestInvariantsNameTheirTests checks the design pages, which are the files named DESIGN.md and those in
// docs/internals. Each numbered item under a heading "Invariants" or "Rules" must name at least one of these, and
// every such name anywhere on the page must exist:
//
//   - A test, such as `TestFirstLayout`, or a case of a shared suite, such as `testEnvelope`. A test outside the page's
//     directory needs its package's name, as in `table.TestStories`, unless its own name is unique.
//   - A checker or a kind of violation of the simulator, such as `check.Durable`.
//   - A list of mutants, such as "Mutants: `a`, `gc: b`". The prefix defaults to the name of the page's directory.
//
// Each paragraph and table row of the consistency page must name a test or checker in the same way, but inside an HTML
// comment, where users do not see it.
func TestInvariantsNameTheirTests(t *testing.T) {
	testtier.SkipSlow(t)
	for _, problem := range checkEvidence(t, os.DirFS(rootOf(t))) {
		t.Error(problem)
	}
}

func TestInvariantLintReportsProblems(t *testing.T) {
	tree := fstest.MapFS{}
	for name, text := range map[string]string{
		"a/a_test.go":         "func TestLocal(t) {}\n",
		"b/b_test.go":         "func TestUnique(t) {}\nfunc TestLocal(t) {}\nfunc TestShared(t) {}\n",
		"c/c_test.go":         "func TestShared(t) {}\n",
		"sim/check/check.go":  "func Durable() {}\nconst (\n\tLost ViolationKind = \"lost\"\n)\n",
		"sim/mutants/m.patch": "a: one\n    Why.\nconditional: two\n    Why.\nconditional: three\n\n--- a/file\n",
		"a/DESIGN.md": "`TestRenamed`\n1. A step.\n## Invariants\n1. `TestLocal`, `TestUnique`, `b.TestShared`\n" +
			"2. Text.\n\n   `check.Lost`\n3. Mutants: `one`,\n   `conditional: two`.\n### More\n4. `Check`\n\n" +
			"`TestLocal`\n5. `TestShared`, `check.Gone`. Mutant: `gone`.\n## Other\n1. A step.\n",
		conditionalPage: "## Rules\n1. Mutant: `two`.\n2. `TestUnique`\n",
		promisePage: "# Title\n\nKept. <!-- `check.Durable` -->\n\nVisible `TestUnique`.\n\n| Level |\n|---|\n" +
			"| a <!-- `check.Lost` --> |\n| b <!-- `a.TestUnique` --> |\n",
	} {
		tree[name] = &fstest.MapFile{Data: []byte(text)}
	}
	want := []string{
		"a/DESIGN.md: `TestRenamed` does not exist",
		"a/DESIGN.md: `TestShared` needs the name of its package",
		"a/DESIGN.md: `check.Gone` does not exist",
		`a/DESIGN.md: the mutant "a: gone" does not exist`,
		"a/DESIGN.md: item 4 of Invariants names no test, checker or mutant",
		conditionalPage + ": item 2 of Rules names no mutant",
		conditionalPage + `: no rule names the mutant "conditional: three"`,
		promisePage + ": no comment names a checker in \"Visible `TestUnique`.\"",
		promisePage + ": `a.TestUnique` does not exist",
	}
	if diff := cmp.Diff(want, checkEvidence(t, tree)); diff != "" {
		t.Errorf("problems (-want +got):\n%s", diff)
	}
}

// evidenceIndex holds everything that a page can name as evidence.
type evidenceIndex struct {
	files   map[string][]string // the Go files that declare a name
	mutants map[string]bool
}

// checkEvidence returns the problems of all pages in the tree.
func checkEvidence(t *testing.T, tree fs.FS) (problems []string) {
	t.Helper()
	index := evidenceIndex{files: map[string][]string{}, mutants: map[string]bool{}}
	pages := map[string]string{}
	err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && slices.Contains([]string{".git", "bin", "testdata", "node_modules"}, entry.Name()) {
			return fs.SkipDir
		}
		isPage := entry.Name() == "DESIGN.md" || name == promisePage ||
			(path.Dir(name) == "docs/internals" && path.Ext(name) == ".md")
		if !isPage && path.Ext(name) != ".go" && path.Ext(name) != ".patch" {
			return nil
		}
		text, err := fs.ReadFile(tree, name)
		if isPage {
			pages[name] = string(text)
		} else {
			index.addFile(name, string(text))
		}
		return err
	})
	if err != nil || pages[promisePage] == "" || pages[conditionalPage] == "" {
		t.Fatalf("cannot read %s and %s: %v", promisePage, conditionalPage, err)
	}

	for _, name := range slices.Sorted(maps.Keys(pages)) {
		check := index.checkDesignPage
		if name == promisePage {
			check = index.checkPromises
		}
		for _, problem := range check(name, pages[name]) {
			problems = append(problems, name+": "+problem)
		}
	}
	return problems
}

// addFile indexes a Go file, or a patch. The header of a patch has each mutant's name, followed by an indented reason.
func (x evidenceIndex) addFile(name, text string) {
	if path.Ext(name) == ".go" {
		for _, m := range evidenceDecl.FindAllStringSubmatch(text, -1) {
			x.files[m[1]+m[2]] = append(x.files[m[1]+m[2]], name)
		}
		return
	}
	header, _, _ := strings.Cut(text, "\n--- ")
	for line := range strings.SplitSeq(header, "\n") {
		if line != "" && line[0] != ' ' {
			x.mutants[line] = true
		}
	}
}

func (x evidenceIndex) checkDesignPage(page, text string) (problems []string) {
	dir := path.Dir(page)
	problems = x.checkNames(dir, text)
	for _, mutant := range x.namedMutants(dir, text) {
		if !x.mutants[mutant] {
			problems = append(problems, fmt.Sprintf("the mutant %q does not exist", mutant))
		}
	}

	for _, at := range listHeading.FindAllStringSubmatchIndex(text, -1) {
		level := at[3] - at[2]
		title := text[at[4]:at[5]]
		section := text[at[1]:]
		section = regexp.MustCompile(fmt.Sprintf(`\n#{1,%d} `, level)).Split(section, 2)[0]
		isExact := page == conditionalPage && title == "Rules"
		for _, item := range numberedItem.FindAllStringSubmatch(section, -1) {
			name := fmt.Sprintf("item %s of %s", item[1], title)
			switch {
			case mutantList.MatchString(item[0]):
			case isExact:
				problems = append(problems, name+" names no mutant")
			case !evidenceName.MatchString(item[0]):
				problems = append(problems, name+" names no test, checker or mutant")
			}
		}
		if isExact {
			problems = append(problems, x.checkAllMutantsNamed(dir, section)...)
		}
	}
	return problems
}

// checkNames reports the names of tests and checkers, in some text of a page in dir, that identify no declaration.
func (x evidenceIndex) checkNames(dir, text string) (problems []string) {
	for _, m := range evidenceName.FindAllStringSubmatch(text, -1) {
		if problem := x.resolve(dir, m[1]+m[3], m[2]+m[4]); problem != "" {
			problems = append(problems, m[0]+" "+problem)
		}
	}
	return problems
}

// resolve returns the reason why a name on a page in dir does not identify a declaration, or "". pkg may be empty.
func (x evidenceIndex) resolve(dir, pkg, name string) (problem string) {
	files := slices.DeleteFunc(slices.Clone(x.files[name]), func(file string) bool {
		return pkg != "" && path.Base(path.Dir(file)) != pkg
	})
	switch {
	case len(files) == 0:
		return "does not exist"
	case len(files) > 1 && !slices.ContainsFunc(files, func(file string) bool { return isUnder(file, dir) }):
		return "needs the name of its package"
	}
	return ""
}

// namedMutants returns the full names of the mutants in some text of a page in dir.
func (x evidenceIndex) namedMutants(dir, text string) (names []string) {
	for _, list := range mutantList.FindAllStringSubmatch(text, -1) {
		for _, m := range quotedName.FindAllStringSubmatch(list[1], -1) {
			name := strings.Join(strings.Fields(m[1]), " ")
			if !x.mutants[name] && !strings.Contains(name, ": ") {
				name = path.Base(dir) + ": " + name
			}
			names = append(names, name)
		}
	}
	return names
}

// checkAllMutantsNamed reports the mutants with the prefix of dir that the rules do not name.
func (x evidenceIndex) checkAllMutantsNamed(dir, rules string) (problems []string) {
	named := x.namedMutants(dir, rules)
	for _, mutant := range slices.Sorted(maps.Keys(x.mutants)) {
		if strings.HasPrefix(mutant, path.Base(dir)+": ") && !slices.Contains(named, mutant) {
			problems = append(problems, fmt.Sprintf("no rule names the mutant %q", mutant))
		}
	}
	return problems
}

func (x evidenceIndex) checkPromises(page, text string) (problems []string) {
	for block := range strings.SplitSeq(strings.TrimSpace(text), "\n\n") {
		if slices.ContainsFunc(notPromises, func(start string) bool { return strings.HasPrefix(block, start) }) {
			continue
		}
		promises := []string{block}
		if _, rows, isTable := strings.Cut(block, "---|\n"); isTable {
			promises = strings.Split(rows, "\n")
		}
		for _, promise := range promises {
			notes := strings.Join(htmlNote.FindAllString(promise, -1), " ")
			if !evidenceName.MatchString(notes) {
				problems = append(problems, fmt.Sprintf("no comment names a checker in %.60q", promise))
			}
			problems = append(problems, x.checkNames(path.Dir(page), notes)...)
		}
	}
	return problems
}
