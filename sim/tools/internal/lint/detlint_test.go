package lint

import (
	"go/token"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/analysistest"
	"golang.org/x/tools/go/analysis/checker"
	"golang.org/x/tools/go/packages"

	"granary/sim/testtier"
)

// TestCanary runs the analyzer over packages that break every rule, each marked by a want comment, and over
// clean ones. It fails if a fault is missed, if something else is reported, or if the canary does not try a
// ban of the table.
func TestCanary(t *testing.T) {
	testtier.SkipSlow(t)
	results := analysistest.Run(t, analysistest.TestData(), Analyzer,
		"granary/core/canary", "granary/core/rt", "granary/netsim/canary", "granary/netsim/wan",
		"granary/sim/canary", "granary/sim/sched", "granary/prod/free", "lab")
	var said []string
	for _, r := range results {
		for _, d := range r.Diagnostics {
			said = append(said, d.Message)
		}
	}
	for _, b := range bans {
		for _, name := range strings.Fields(b.names) {
			if b.pkg != "" {
				name = b.pkg + "." + name
			}
			begin := strings.TrimSuffix(name, "*")
			if begin == name {
				begin += ":"
			}
			if !slices.ContainsFunc(said, func(s string) bool { return strings.HasPrefix(s, begin) }) {
				t.Errorf("the ban on %s was not tried, or is dead: commit it once in testdata", name)
			}
		}
	}
}

// TestNoNameIsBannedTwice finds names listed twice, of which only the last row would count.
func TestNoNameIsBannedTwice(t *testing.T) {
	n := 0
	for _, b := range bans {
		n += len(strings.Fields(b.names))
	}
	if n != len(banOf) {
		t.Errorf("%d names in the table, %d distinct", n, len(banOf))
	}
}

func TestChecked(t *testing.T) {
	for path, want := range map[string]bool{
		"granary/core/rt":                        true,
		"granary/core/api/s3":                    true,
		"granary/netsim":                         true,
		"granary/sim/world":                      true,
		"granary/netsim/wan":                     false,
		"granary/netsim/cmd/wan":                 false,
		"granary/sim/cmd/sim":                    false,
		"granary/sim/tools/internal/lint":        false,
		"granary/prod/internal/network/tcp":      false,
		"granary/corex":                          false,
		"fmt":                                    false,
		"granary/core/rt [granary/core/rt.test]": true,
		"granary/core/rt.test":                   false,
	} {
		if MustBeDeterministic(path) != want {
			t.Errorf("Checked(%q) = %v", path, !want)
		}
	}
}

// TestSuppressionCoversOnlyItsLine checks that a suppression may cover several findings on its line, but none
// on another.
func TestSuppressionCoversOnlyItsLine(t *testing.T) {
	fset := token.NewFileSet()
	f := fset.AddFile("a.go", -1, 30)
	f.SetLines([]int{0, 10, 20})
	found := []analysis.Diagnostic{{Pos: f.Pos(1)}, {Pos: f.Pos(2)}, {Pos: f.Pos(12)}, {Pos: f.Pos(22)}}
	es := []Suppression{{Pos: fset.Position(f.Pos(5)), Reason: "because"}}
	if left := applySuppressions(fset, found, es); len(left) != 2 || es[0].Used != 2 {
		t.Errorf("left %v, used %d; want the findings of lines 2 and 3, and 2", left, es[0].Used)
	}
	es[0].ownLine, es[0].Used = true, 0
	if left := applySuppressions(fset, found, es); len(left) != 1 || es[0].Used != 3 {
		t.Errorf("left %v, used %d; want the finding of line 3, and 3", left, es[0].Used)
	}
}

var typedPackagesCache []*packages.Package

// typedPackages type-checks the deterministic packages and those of prod, once for all tests.
func typedPackages(t *testing.T) []*packages.Package {
	t.Helper()
	testtier.SkipSlow(t)
	if typedPackagesCache != nil {
		return typedPackagesCache
	}
	root := rootOf(t)
	var paths []string
	for _, p := range listOf(t, root) {
		if MustBeDeterministic(Module+"/"+p.Path) || isUnder(p.Path, "prod") {
			paths = append(paths, Module+"/"+p.Path)
		}
	}
	const mode = packages.NeedName | packages.NeedFiles | packages.NeedCompiledGoFiles | packages.NeedModule |
		packages.NeedImports | packages.NeedTypes | packages.NeedTypesSizes | packages.NeedTypesInfo |
		packages.NeedSyntax
	var err error
	if typedPackagesCache, err = packages.Load(&packages.Config{Mode: mode, Dir: root}, paths...); err != nil {
		t.Fatal(err)
	}
	return typedPackagesCache
}

// TestDeterminism runs the analyzer over the repository and logs every suppression.
func TestDeterminism(t *testing.T) {
	root := rootOf(t)
	var sound []*packages.Package
	for _, p := range typedPackages(t) {
		switch {
		case !MustBeDeterministic(p.PkgPath):
		case len(p.Errors) > 0:
			lines := strings.SplitN(p.Errors[0].Error(), "\n", 3)
			t.Errorf("%s does not compile, so it was not checked: %s",
				relativePath(p.PkgPath), strings.Join(lines[:min(2, len(lines))], " "))
		case p.IllTyped:
			t.Errorf("%s was not checked: a package that it imports does not compile", relativePath(p.PkgPath))
		default:
			sound = append(sound, p)
		}
	}
	graph, err := checker.Analyze([]*analysis.Analyzer{Analyzer}, sound, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range graph.Roots {
		if a.Err != nil {
			t.Errorf("%s was not checked: %v", relativePath(a.Package.PkgPath), a.Err)
			continue
		}
		for _, d := range a.Diagnostics {
			pos := a.Package.Fset.Position(d.Pos)
			t.Errorf("%s:%d: %s", strings.TrimPrefix(pos.Filename, root+"/"), pos.Line, d.Message)
		}
		for _, e := range a.Result.([]Suppression) {
			t.Logf("excused: %s:%d: %s", strings.TrimPrefix(e.Pos.Filename, root+"/"), e.Pos.Line, e.Reason)
		}
	}
}
