package lint

import (
	"go/ast"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestNoForcedRecompilation keeps the tests from compiling large parts of the module again. If a package has
// in-package test files, go test builds a second variant of it, and also of every package through which its
// external tests import it.
func TestNoForcedRecompilation(t *testing.T) {
	// These tests examine the private state of a running daemon's storage, so they cannot leave their package.
	allowed := map[string][]string{"prod/internal/storage/datadir": {"prod/internal/daemon"}}
	if diff := cmp.Diff(allowed, findRecompilations(listOf(t, rootOf(t)))); diff != "" {
		t.Errorf("tests force other packages to be compiled again (-allowed +found):\n%s\nMove the external "+
			"tests to the subdirectory integration, or make the in-package tests external.", diff)
	}
}

func TestFindRecompilations(t *testing.T) {
	top := []string{Module + "/top"}
	got := findRecompilations([]Package{
		{Path: "mixed", HasInPackageTests: true, TestImports: []string{"fmt", Module + "/mixed", Module + "/top"}},
		{Path: "external", TestImports: top},
		{Path: "unrelated", HasInPackageTests: true, TestImports: top},
		{Path: "middle", Imports: []string{Module + "/mixed", Module + "/external"}},
		{Path: "top", Imports: []string{Module + "/middle"}},
		{Path: "unused", Imports: top},
	})
	if diff := cmp.Diff(map[string][]string{"mixed": {"middle", "top"}}, got); diff != "" {
		t.Errorf("recompilations (-want +got):\n%s", diff)
	}
}

// findRecompilations maps each package to the other packages that are compiled again for its tests, if any.
func findRecompilations(packages []Package) map[string][]string {
	imports := map[string][]string{}
	for _, p := range packages {
		imports[Module+"/"+p.Path] = p.Imports
	}

	found := map[string][]string{}
	for _, p := range packages {
		if !p.HasInPackageTests {
			continue
		}
		affected := map[string]bool{Module + "/" + p.Path: true}
		var visit func(paths []string) bool
		visit = func(paths []string) (anyAffected bool) {
			for _, next := range paths {
				if _, seen := affected[next]; !seen {
					affected[next] = false // ends the search in an import cycle
					if visit(imports[next]) {
						affected[next] = true
						found[p.Path] = append(found[p.Path], relativePath(next))
					}
				}
				anyAffected = anyAffected || affected[next]
			}
			return anyAffected
		}
		visit(p.TestImports)
		slices.Sort(found[p.Path])
	}
	return found
}

// TestOnlyTestsUseHooks checks that names which end in ForTest occur only in tests and in testhooks.go. The
// linker then leaves these functions out of the program.
func TestOnlyTestsUseHooks(t *testing.T) {
	for _, f := range filesOf(t) {
		if f.Test || f.Syntax == nil {
			continue
		}
		isHooks := path.Base(f.Path) == "testhooks.go"
		for n := range ast.Preorder(f.Syntax) {
			if fn, ok := n.(*ast.FuncDecl); ok && isHooks && !strings.HasSuffix(fn.Name.Name, "ForTest") {
				t.Errorf("%s: the name %s must end in ForTest", f.Path, fn.Name.Name)
			}
			if id, ok := n.(*ast.Ident); ok && !isHooks && strings.HasSuffix(id.Name, "ForTest") {
				t.Errorf("%s: %s belongs in testhooks.go, and only tests may call it", f.Path, id.Name)
			}
		}
	}
}
