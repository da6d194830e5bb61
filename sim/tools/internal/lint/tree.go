package lint

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Module is the path of the module that the rules are for.
const Module = "granary"

// Package is one package of the module with its imports.
type Package struct {
	Path              string   // relative to the module: core/lib/kv
	Imports           []string // full import paths of the non-test files
	TestImports       []string // full import paths of the test files, including package x_test
	HasInPackageTests bool     // some test files belong to the package itself, and not to x_test
	Err               string   // the error from go list, or empty
}

// FindModuleRoot returns the root of the module that contains dir: the nearest directory with a go.mod.
func FindModuleRoot(dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	for d := dir; ; d = filepath.Dir(d) {
		if _, err := os.Stat(filepath.Join(d, "go.mod")); err == nil {
			return d, nil
		}
		if d == filepath.Dir(d) {
			return "", fmt.Errorf("find module root: no go.mod in %s or above", dir)
		}
	}
}

// ListPackages runs go list and returns every package of the module in root. A package that cannot be loaded has Err
// set.
func ListPackages(root string) ([]Package, error) {
	fields := "-json=ImportPath,Imports,TestImports,XTestImports,TestGoFiles,Error"
	cmd := exec.Command("go", "list", "-e", fields, "./...")
	cmd.Dir = root
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list ./... in %s: %w: %s", root, err, stderr.String())
	}
	return decodeGoList(strings.NewReader(string(out)))
}

// decodeGoList reads the stream of objects that go list -json prints.
func decodeGoList(r io.Reader) ([]Package, error) {
	var all []Package
	for dec := json.NewDecoder(r); ; {
		var p struct {
			ImportPath                         string
			Imports, TestImports, XTestImports []string
			TestGoFiles                        []string
			Error                              *struct{ Pos, Err string }
		}
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return nil, fmt.Errorf("decode the output of go list: %w", err)
		}
		pkg := Package{Path: relativePath(p.ImportPath), Imports: p.Imports, HasInPackageTests: len(p.TestGoFiles) > 0}
		pkg.TestImports = append(p.TestImports, p.XTestImports...)
		if p.Error != nil {
			pkg.Err = strings.TrimPrefix(p.Error.Pos+": "+p.Error.Err, ": ")
		}
		all = append(all, pkg)
	}
}

// relativePath strips the module prefix from a package path, as well as vet's test variant suffix ("p
// [p.test]").
func relativePath(path string) string {
	path, _, _ = strings.Cut(path, " ")
	return strings.TrimPrefix(path, Module+"/")
}

// inModule reports whether an import path is in the module.
func inModule(path string) bool { return path == Module || strings.HasPrefix(path, Module+"/") }

// inStd reports whether an import path is in the standard library: its first element has no dot.
func inStd(path string) bool {
	first, _, _ := strings.Cut(path, "/")
	return !strings.Contains(first, ".") && !inModule(path)
}

// isUnder reports whether path is dir or lies below it.
func isUnder(path, dir string) bool { return path == dir || strings.HasPrefix(path, dir+"/") }

// isUnderAny reports whether path is under any of dirs; "*" matches every path.
func isUnderAny(path string, dirs []string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return dir == "*" || isUnder(path, dir) })
}
