package lint

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// The sentences with which a package comment states whether other modules may rely on the package.
const (
	isAPI    = "This package is part of granary's public API."
	isNotAPI = "This package is not public API, and may change at any time."
)

// TestAPIStatus checks that the comment of every package outside internal states its API status.
func TestAPIStatus(t *testing.T) {
	for _, problem := range checkAPIStatus(filesOf(t)) {
		t.Error(problem)
	}
}

func TestAPIStatusReportsProblems(t *testing.T) {
	file := func(dir, status string) *File {
		return ParseFile(dir+"/p.go", "// Package p is here.\n//\n// "+status+"\npackage p\n")
	}
	files := []*File{file("core/api", isAPI), file("core/both", isAPI+" "+isNotAPI), file("core/silent", "Hm."),
		file("prod/internal/good", "Hm."), file("prod/internal/public", isAPI),
		ParseFile("prod/cmd/m/main.go", "package main\n")}
	var got []string
	for _, problem := range checkAPIStatus(files) {
		dir, _, _ := strings.Cut(problem, ":")
		got = append(got, dir)
	}
	if diff := cmp.Diff([]string{"core/both", "core/silent", "prod/internal/public"}, got); diff != "" {
		t.Errorf("packages with problems (-want +got):\n%s", diff)
	}
}

func isInternal(path string) bool { return slices.Contains(strings.Split(path, "/"), "internal") }

func checkAPIStatus(files []*File) (problems []string) {
	docs := map[string]string{} // by directory
	for _, f := range files {
		if !f.Test && f.Syntax != nil && f.Syntax.Name.Name != "main" {
			docs[f.Dir()] += f.Syntax.Doc.Text()
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(docs)) {
		switch api := strings.Contains(docs[dir], isAPI); {
		case isInternal(dir) && api:
			problems = append(problems, dir+": an internal package cannot be API")
		case !isInternal(dir) && api == strings.Contains(docs[dir], isNotAPI):
			problems = append(problems, fmt.Sprintf("%s: the package comment needs one of the lines %q and %q",
				dir, isAPI, isNotAPI))
		}
	}
	return problems
}
