package campaign

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestEveryStoryHasATest checks that each row of STORIES.md names a test and that each named test exists.
// TestStories/x stands for the file testdata/stories/x.txt.
func TestEveryStoryHasATest(t *testing.T) {
	text, err := os.ReadFile("../STORIES.md")
	if err != nil {
		t.Fatal(err)
	}
	told := regexp.MustCompile("`([a-z0-9/]+)` (Test[A-Za-z0-9]+)(?:/([a-z0-9-]+))?")
	rows := 0
	for _, line := range strings.Split(string(text), "\n") {
		if !strings.HasPrefix(line, "| ") || strings.HasPrefix(line, "| story ") {
			continue
		}
		rows++
		tests := told.FindAllStringSubmatch(line, -1)
		if len(tests) == 0 {
			t.Errorf("no test for %q", line)
		}
		for _, m := range tests {
			if !strings.Contains(readGoSources(t, "../../"+m[1], "_test.go"), "func "+m[2]+"(t *testing.T)") {
				t.Errorf("%s has no %s", m[1], m[2])
			}
			if m[3] == "" {
				continue
			}
			if _, err := os.Stat("../../" + m[1] + "/testdata/stories/" + m[3] + ".txt"); err != nil {
				t.Error(err)
			}
		}
	}
	if rows < 25 {
		t.Errorf("%d stories", rows)
	}
}

// readGoSources returns the Go sources below a folder: those with the given ending, or all sources that are not
// tests.
func readGoSources(t *testing.T, dir string, ending ...string) string {
	t.Helper()
	var b strings.Builder
	err := filepath.Walk(dir, func(path string, _ os.FileInfo, err error) error {
		isTest := strings.HasSuffix(path, "_test.go")
		if err != nil || !strings.HasSuffix(path, ".go") || isTest != (len(ending) > 0) {
			return err
		}
		text, err := os.ReadFile(path)
		b.Write(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return b.String()
}
