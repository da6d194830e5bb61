package lint

import (
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// parsedTree caches the module's syntax trees, which the tests only read.
var parsedTree struct {
	once  sync.Once
	files []*File
	err   error
}

func filesOf(t *testing.T) []*File {
	t.Helper()
	root := rootOf(t)
	parsedTree.once.Do(func() { parsedTree.files, parsedTree.err = ParseGoFiles(root) })
	files, err := parsedTree.files, parsedTree.err
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		if f.Err != nil {
			t.Errorf("%s does not parse: %v", f.Path, f.Err)
		}
	}
	return files
}

// TestDocs checks the comments of the tree.
func TestDocs(t *testing.T) {
	for _, fault := range CheckDocComments(filesOf(t)) {
		t.Error(fault)
	}
}

// TestSizes checks the files and lines of the tree.
func TestSizes(t *testing.T) {
	for _, fault := range CheckSizeLimits(filesOf(t)) {
		t.Error(fault)
	}
}

// TestMethodCounts keeps responsibilities from collecting in one type.
func TestMethodCounts(t *testing.T) {
	for _, problem := range CheckMethodCounts(filesOf(t)) {
		t.Error(problem)
	}
}

func TestMethodCountsReportsViolations(t *testing.T) {
	file := func(name, receiver string, methods int) *File {
		return ParseFile(name, "package a\n"+strings.Repeat("func ("+receiver+") m() {}\n", methods))
	}
	files := []*File{
		file("core/a/ok.go", "OK", MethodsMax),
		file("core/a/ok_test.go", "OK", 1),
		file("core/a/grown.go", "Grown", MethodsMax+1),
		file("core/store/block/a.go", "Store", BlockStoreMethodsMax+1),
		file("prod/a/pointer.go", "*Generic[K]", MethodsMax),
		file("prod/a/value.go", "Generic[T]", 1),
		file("sim/a/world.go", "World", MethodsMax+1),
	}
	const remedy = ": divide it by the state that its parts own"
	want := []string{
		"core/a.Grown: 121 methods, at most 120" + remedy,
		"core/store/block.Store: 61 methods, at most 60" + remedy,
		"prod/a.Generic: 121 methods, at most 120" + remedy,
	}
	if d := cmp.Diff(want, CheckMethodCounts(files)); d != "" {
		t.Errorf("CheckMethodCounts (-want +got):\n%s", d)
	}
}

func TestDocsReportsMissingComments(t *testing.T) {
	src := `// Package p is here.
package p

// Good is good.
type Good struct{}

// Does is good.
func (g *Good) Does() {}

func (g Good) Bare() {}

// wrong begins badly.
func (g Good) Wrong() {}

// Goodness is another name.
type Gen[T any] struct{}

func (g *Gen[T]) Of() {}

func (h hidden) Free() {}

type hidden struct{}

// The group speaks for all.
const (
	A = 1
	B = 2
)

const (
	// C is good.
	C = 3
	D = 4
)

// X and Y are a pair.
var X, Y = 1, 2

var Z = 3

type (
	// In is good.
	In int
	Out int
)

func Func() {}
`
	want := []string{"Good.Bare", "Good.Wrong", "Gen", "Gen.Of", "D", "Z", "Out", "Func"}
	var got []string
	for _, fault := range CheckDocComments([]*File{ParseFile("core/p/p.go", src)}) {
		got = append(got, strings.Fields(strings.ReplaceAll(fault, ":", " "))[2])
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("Docs (-want +got):\n%s", d)
	}
}

func TestDocsReportsMissingPackageComment(t *testing.T) {
	files := []*File{
		ParseFile("core/a/a.go", "package a\n"),
		ParseFile("core/b/b.go", "package b\n"), ParseFile("core/b/doc.go", "// Package b is here.\npackage b\n"),
		ParseFile("core/c/c.go", "// Package other is here.\npackage c\n"),
		ParseFile("core/d/d_test.go", "package d\n"),
		ParseFile("prod/cmd/m/main.go", "package main\n"),
	}
	want := []string{"core/a", "core/c", "prod/cmd/m"}
	var got []string
	for _, fault := range CheckDocComments(files) {
		dir, _, _ := strings.Cut(fault, ":")
		got = append(got, dir)
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("Docs (-want +got):\n%s", d)
	}
}

func TestSizesReportsViolations(t *testing.T) {
	word := "TO" + "DO"
	files := []*File{
		ParseFile("core/a/ok.go", "package a\n"+strings.Repeat("\n", FileLinesMax-1)),
		ParseFile("core/a/long.go", "package a\n"+strings.Repeat("\n", FileLinesMax)),
		ParseFile("core/a/wide.go", "package a\n\t// "+strings.Repeat("é", LineColumnsMax-7)+
			"\n\t// "+strings.Repeat("é", LineColumnsMax-6)+"\n"),
		ParseFile("core/a/todo.go", "package a\n\n// "+word+": later\n"),
		ParseFile("core/a/todo_test.go", "package a\n\n// "+word+": later\n"),
		ParseFile("prod/a/todo.go", "package a\n\n// "+word+": later\n"),
	}
	want := []string{
		"core/a/long.go: 801 lines, at most 800: split it by noun",
		"core/a/todo.go:3: " + word + ": core holds finished work",
		"core/a/wide.go:3: 121 columns, at most 120",
	}
	if d := cmp.Diff(want, CheckSizeLimits(files)); d != "" {
		t.Errorf("Sizes (-want +got):\n%s", d)
	}
}

func TestLongFuncs(t *testing.T) {
	body := func(lines int) string {
		return "package a\n\nfunc F() {" + strings.Repeat("\n", lines-1) + "}\n"
	}
	files := []*File{
		ParseFile("core/a/short.go", body(CoreFuncMax)), ParseFile("core/a/long.go", body(CoreFuncMax+1)),
		ParseFile("prod/a/short.go", body(FuncMax)), ParseFile("prod/a/long.go", body(FuncMax+1)),
		ParseFile("core/a/long_test.go", body(FuncMax+1)),
	}
	want := []string{
		" 101 lines (at most 100) prod/a/long.go:3 F",
		"  71 lines (at most 70) core/a/long.go:3 F",
	}
	if d := cmp.Diff(want, LongFuncs(files)); d != "" {
		t.Errorf("LongFuncs (-want +got):\n%s", d)
	}
}
