package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// findMutantTests returns the tests that enable any of the mutants, and their packages.
//
// Errors: a mutant that no test refers to.
func findMutantTests(mutants []string) (tests, packages []string, err error) {
	named := map[string]bool{}
	byDir := map[string][]*ast.File{}
	err = filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if path == "bin" {
			return fs.SkipDir // other make targets may be writing their overlays there
		}
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		byDir[filepath.Dir(path)] = append(byDir[filepath.Dir(path)], file)
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	stories, err := filepath.Glob("core/*/*/testdata/stories/*.txt") // run by each package's TestStories
	for _, path := range stories {
		text, failed := os.ReadFile(path)
		err = errors.Join(err, failed)
		for _, m := range mutants {
			if strings.Contains(string(text), "\n# mutant: "+m+"\n") {
				named[m], tests = true, append(tests, "TestStories")
				packages = append(packages, "./"+strings.Split(path, "/testdata")[0])
			}
		}
	}
	if err != nil {
		return nil, nil, err
	}
	for dir, files := range byDir {
		if found := testsUsingMutants(files, mutants, named); len(found) > 0 {
			tests, packages = append(tests, found...), append(packages, "./"+dir)
		}
	}
	for _, m := range mutants {
		if !named[m] {
			return nil, nil, fmt.Errorf("no test names the mutant %q", m)
		}
	}
	slices.Sort(tests)
	slices.Sort(packages)
	return slices.Compact(tests), packages, nil
}

// testsUsingMutants returns a package's tests that mention a mutant's name, directly or through other
// declarations. It adds the mutants it finds to named.
func testsUsingMutants(files []*ast.File, mutants []string, named map[string]bool) (tests []string) {
	uses := map[string][]string{} // identifiers, by the declaration that uses them
	names := map[string]bool{}    // declarations that name a mutant
	for _, file := range files {
		for _, decl := range file.Decls {
			for _, name := range declaredNames(decl) {
				ast.Inspect(decl, func(n ast.Node) bool {
					switch n := n.(type) {
					case *ast.Ident:
						uses[name] = append(uses[name], n.Name)
					case *ast.BasicLit:
						text, err := strconv.Unquote(n.Value)
						if err == nil && slices.Contains(mutants, text) {
							names[name], named[text] = true, true
						}
					}
					return true
				})
			}
		}
	}
	for name := range uses {
		if strings.HasPrefix(name, "Test") && refersTransitively(name, uses, names, map[string]bool{}) {
			tests = append(tests, name)
		}
	}
	return tests
}

// declaredNames returns the names of a declaration's functions, methods, variables and constants.
func declaredNames(decl ast.Decl) (names []string) {
	switch d := decl.(type) {
	case *ast.FuncDecl:
		return []string{d.Name.Name}
	case *ast.GenDecl:
		for _, spec := range d.Specs {
			if v, ok := spec.(*ast.ValueSpec); ok {
				for _, name := range v.Names {
					names = append(names, name.Name)
				}
			}
		}
	}
	return names
}

// refersTransitively reports whether a declaration is one of the targets or transitively refers to one.
func refersTransitively(name string, uses map[string][]string, targets, seen map[string]bool) bool {
	if targets[name] || seen[name] {
		return targets[name]
	}
	seen[name] = true
	return slices.ContainsFunc(uses[name], func(next string) bool {
		return refersTransitively(next, uses, targets, seen)
	})
}
