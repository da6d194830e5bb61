package lint

import (
	"go/ast"
	"go/types"
	"strings"
	"testing"
)

// TestQuickTestsExist checks the names that calls of testtier.SkipSlow exempt. A test that is renamed would otherwise
// leave "make test" unnoticed.
func TestQuickTestsExist(t *testing.T) {
	type test struct{ dir, name string }
	var exempted []test
	declared := map[test]bool{}
	for _, f := range filesOf(t) {
		if !f.Test || f.Syntax == nil {
			continue
		}
		ast.Inspect(f.Syntax, func(n ast.Node) bool {
			if fn, ok := n.(*ast.FuncDecl); ok {
				declared[test{dir: f.Dir(), name: fn.Name.Name}] = true
			}
			if call, ok := n.(*ast.CallExpr); ok && types.ExprString(call.Fun) == "testtier.SkipSlow" {
				for _, name := range call.Args[1:] {
					exempted = append(exempted, test{dir: f.Dir(), name: strings.Trim(types.ExprString(name), `"`)})
				}
			}
			return true
		})
	}

	if len(exempted) == 0 {
		t.Fatal("found no call of testtier.SkipSlow that names a test")
	}
	for _, quick := range exempted {
		if !declared[quick] {
			t.Errorf("%s: testtier.SkipSlow names %s, which does not exist", quick.dir, quick.name)
		}
	}
}
