package lint

import (
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"
)

// findingsDir holds scripts that reproduce surprising behavior of other software.
const findingsDir = "bench/findings"

var findingMention = regexp.MustCompile(`findings/([\w-]+\.sh)\b`)

// TestFindingsAreCited keeps a script only for as long as a comment or a page relies on it, because nothing runs them.
func TestFindingsAreCited(t *testing.T) {
	for _, problem := range checkFindings(t, os.DirFS(rootOf(t))) {
		t.Errorf("%s/%s", findingsDir, problem)
	}
}

func TestFindingsLintReportsProblems(t *testing.T) {
	tree := fstest.MapFS{
		findingsDir + "/cited.sh":  {},
		findingsDir + "/unused.sh": {Data: []byte(findingsDir + "/unused.sh")},
		"Makefile":                 {Data: []byte(findingsDir + "/cited.sh, " + findingsDir + "/gone.sh")},
	}
	want := []string{"unused.sh: nothing cites it; cite it or delete it",
		"gone.sh: it is missing, but Makefile cites it"}
	if diff := cmp.Diff(want, checkFindings(t, tree)); diff != "" {
		t.Errorf("problems (-want +got):\n%s", diff)
	}
}

func checkFindings(t *testing.T, tree fs.FS) (problems []string) {
	t.Helper()
	citedBy := map[string]string{}
	err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if name == findingsDir || (entry.IsDir() && slices.Contains(untrackedDirs, entry.Name())) {
			return fs.SkipDir
		}
		if name != "Makefile" && !slices.Contains([]string{".md", ".go", ".sh", ".js"}, path.Ext(name)) {
			return nil
		}
		text, err := fs.ReadFile(tree, name)
		for _, m := range findingMention.FindAllSubmatch(text, -1) {
			citedBy[string(m[1])] = name
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	scripts, err := fs.ReadDir(tree, findingsDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, script := range scripts {
		if citedBy[script.Name()] == "" {
			problems = append(problems, script.Name()+": nothing cites it; cite it or delete it")
		}
		delete(citedBy, script.Name())
	}
	for _, name := range slices.Sorted(maps.Keys(citedBy)) {
		problems = append(problems, name+": it is missing, but "+citedBy[name]+" cites it")
	}
	return problems
}
