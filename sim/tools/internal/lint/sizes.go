package lint

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// Size limits for source files.
const (
	FileLinesMax   = 800
	LineColumnsMax = 120 // a tab counts TabColumns
	TabColumns     = 4
	CoreFuncMax    = 70 // in lines; longer functions are listed but not rejected
	FuncMax        = 100
)

// longLines maps files that are exempt from the line length limit to the reason.
var longLines = map[string]string{}

// Limits on the number of methods that a type of core or prod declares.
const (
	MethodsMax           = 120
	BlockStoreMethodsMax = 60 // below core/store/block
)

// todoPattern matches markers of unfinished work.
var todoPattern = regexp.MustCompile(`\b(TODO|FIXME|XXX)\b`)

// File is a parsed Go source file of the repository.
type File struct {
	Path   string // relative to the module's root
	Text   string
	Test   bool
	Set    *token.FileSet
	Syntax *ast.File // nil if the file does not parse; see Err
	Err    error
}

// Dir returns the file's directory, relative to the module root.
func (f *File) Dir() string { return path.Dir(f.Path) }

// ParseGoFiles parses every Go file under root, in path order, skipping testdata and hidden directories.
func ParseGoFiles(root string) ([]*File, error) {
	var all []*File
	err := filepath.WalkDir(root, func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		base := d.Name()
		if d.IsDir() && name != root && (base == "testdata" || base[0] == '.' || base[0] == '_') {
			return filepath.SkipDir
		}
		if d.IsDir() || !strings.HasSuffix(base, ".go") {
			return nil
		}
		text, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(root, name)
		if err != nil {
			return err
		}
		all = append(all, ParseFile(filepath.ToSlash(rel), string(text)))
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read the Go files under %s: %w", root, err)
	}
	return all, nil
}

// ParseFile parses one file.
func ParseFile(name, text string) *File {
	f := &File{Path: name, Text: text, Test: strings.HasSuffix(name, "_test.go"), Set: token.NewFileSet()}
	syntax, err := parser.ParseFile(f.Set, name, text, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		f.Err = err
		return f
	}
	f.Syntax = syntax
	return f
}

// CheckSizeLimits reports overlong files and lines, markers of unfinished work in core, and unnecessary exemptions.
func CheckSizeLimits(files []*File) []string {
	var problems []string
	used := map[string]bool{}
	for _, f := range files {
		lines := strings.Split(strings.TrimSuffix(f.Text, "\n"), "\n")
		if len(lines) > FileLinesMax {
			problems = append(problems, fmt.Sprintf("%s: %d lines, at most %d: split it by noun",
				f.Path, len(lines), FileLinesMax))
		}
		for i, line := range lines {
			// The module path counts as the program's name, so that moving the module makes no line too long.
			line = strings.ReplaceAll(line, Module, "granary")
			if n := columnCount(line); n > LineColumnsMax && longLines[f.Path] != "" {
				used[f.Path] = true
			} else if n > LineColumnsMax {
				problems = append(problems,
					fmt.Sprintf("%s:%d: %d columns, at most %d", f.Path, i+1, n, LineColumnsMax))
			}
			if word := todoPattern.FindString(line); word != "" && isUnder(f.Path, "core") && !f.Test {
				problems = append(problems, fmt.Sprintf("%s:%d: %s: core holds finished work", f.Path, i+1, word))
			}
		}
	}
	for name := range longLines {
		if !used[name] {
			problems = append(problems, name+": exempt from the line length for nothing")
		}
	}
	slices.Sort(problems)
	return problems
}

func columnCount(line string) int {
	return utf8.RuneCountInString(line) + strings.Count(line, "\t")*(TabColumns-1)
}

// CheckMethodCounts reports the types of core and prod that declare too many methods outside tests.
func CheckMethodCounts(files []*File) []string {
	counts := countMethods(files)
	var problems []string
	for name, n := range counts {
		if limit := methodLimit(name); n > limit {
			problems = append(problems, fmt.Sprintf("%s: %d methods, at most %d: divide it by the state that its "+
				"parts own", name, n, limit))
		}
	}
	slices.Sort(problems)
	return problems
}

func methodLimit(typeName string) int {
	if dir, _, _ := strings.Cut(typeName, "."); isUnder(dir, "core/store/block") {
		return BlockStoreMethodsMax
	}
	return MethodsMax
}

func countMethods(files []*File) map[string]int {
	counts := map[string]int{}
	for _, f := range files {
		if f.Test || f.Syntax == nil || !(isUnder(f.Path, "core") || isUnder(f.Path, "prod")) {
			continue
		}
		for _, d := range f.Syntax.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && fn.Recv != nil {
				receiver := strings.TrimPrefix(types.ExprString(fn.Recv.List[0].Type), "*")
				name, _, _ := strings.Cut(receiver, "[") // each method may name the type parameters differently
				counts[f.Dir()+"."+name]++
			}
		}
	}
	return counts
}

// LongFuncs lists the functions outside tests that are longer than their limit, longest first.
func LongFuncs(files []*File) []string {
	type long struct {
		lines int
		text  string
	}
	var all []long
	for _, f := range files {
		if f.Test || f.Syntax == nil {
			continue
		}
		limit := FuncMax
		if isUnder(f.Path, "core") {
			limit = CoreFuncMax
		}
		for _, d := range f.Syntax.Decls {
			fn, ok := d.(*ast.FuncDecl)
			if !ok {
				continue
			}
			from := f.Set.Position(fn.Name.Pos()).Line
			n := f.Set.Position(fn.End()).Line - from + 1
			if n > limit {
				all = append(all, long{n, fmt.Sprintf("%4d lines (at most %d) %s:%d %s",
					n, limit, f.Path, from, fn.Name.Name)})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b long) int { return cmp.Compare(b.lines, a.lines) })
	var text []string
	for _, l := range all {
		text = append(text, l.text)
	}
	return text
}
