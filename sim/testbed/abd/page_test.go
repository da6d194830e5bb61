package abd

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"granary/core/lib/golden"
	"granary/sim/testtier"
)

const (
	pagePath    = "../../../docs/research.md"
	diagramPath = "../../../docs/research-diagram.svg"
)

// generatedBlock matches a comment that names a file or a test, and the code block that follows it.
var generatedBlock = regexp.MustCompile("(?s)(<!-- (file|output): (\\S+) -->\n```\\w*\n).*?```\n")

// TestPage compares the listings, the outputs and the diagram of the tutorial with this package. After -update,
// check that the text of the page still describes them.
func TestPage(t *testing.T) {
	testtier.SkipSlow(t)
	steps := map[string]func(*testing.T){
		"TestLinearizable":   TestLinearizable,
		"TestEnumerateBug":   TestEnumerateBug,
		"TestEnumerateFixed": TestEnumerateFixed,
		"TestWithoutWriteBack": func(t *testing.T) {
			TestWithoutWriteBack(t)
			golden.Check(t, diagramPath, readFile(t, filepath.Join(t.ArtifactDir(), "space-time.svg")))
		},
	}
	page := generatedBlock.ReplaceAllStringFunc(readFile(t, pagePath), func(block string) string {
		m := generatedBlock.FindStringSubmatch(block)
		if m[2] == "file" {
			return m[1] + readFile(t, m[3]) + "```\n"
		}
		return m[1] + captureOutput(t, steps[m[3]]) + "```\n"
	})
	golden.Check(t, pagePath, page)
}

// captureOutput returns what a test prints.
func captureOutput(t *testing.T, test func(*testing.T)) string {
	file, err := os.Create(filepath.Join(t.TempDir(), "output"))
	must(t, err)
	defer file.Close()
	defer func(stdout *os.File) { os.Stdout = stdout }(os.Stdout)
	os.Stdout = file
	test(t)
	return readFile(t, file.Name())
}

func readFile(t *testing.T, path string) string {
	data, err := os.ReadFile(path)
	must(t, err)
	return string(data)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
