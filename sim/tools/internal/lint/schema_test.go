package lint

import (
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"golang.org/x/tools/go/packages"

	"granary/core/lib/golden"
	"granary/sim/tools/internal/lint/schema"
)

var release = flag.Bool("release", false, "mark the feature levels of this build as released")

// TestSchema checks that schema.txt lists every format of the program, and that no released one has changed.
func TestSchema(t *testing.T) {
	const schemaPath, releasedPath = "schema/schema.txt", "schema/released.txt"
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%v\nSee sim/tools/internal/lint/schema/README.md, also if you only renamed something.", err)
		}
	}
	read := func(path string) string {
		t.Helper()
		text, err := os.ReadFile(path)
		check(err)
		return string(text)
	}
	rules, err := schema.ParseRules(read("schema/rules.txt"))
	check(err)
	recorded, err := schema.Parse(read(schemaPath))
	check(err)
	released, err := recorded.VerifyReleased(read(releasedPath))
	check(err)

	pkgs := programPackages(t)
	found, err := schema.Discover(Module, pkgs, rules)
	check(err)
	check(rules.KeepRetired(found, recorded))
	levelMax := schema.LevelMax(pkgs)
	next, err := recorded.Reconcile(found, released, levelMax)
	check(err)
	golden.Check(t, schemaPath, next.String())

	for ; *release && !t.Failed() && released < levelMax; released++ {
		check(os.WriteFile(releasedPath, []byte(read(releasedPath)+next.ReleaseLine(released+1)+"\n"), 0o644))
	}
	releases := read(filepath.Join(rootOf(t), "prod/package/releases.txt"))
	if released == 0 && regexp.MustCompile(`(?m)^[0-9]\S* [0-9a-f]{7}`).MatchString(releases) {
		t.Error("releases.txt names a commit, but no feature level is marked as released: run make schema FREEZE=1")
	}
}

// programPackages returns the module's packages that are linked into the granary program.
func programPackages(t *testing.T) (linked []*packages.Package) {
	t.Helper()
	roots := slices.DeleteFunc(slices.Clone(typedPackages(t)), func(p *packages.Package) bool {
		return relativePath(p.PkgPath) != "prod/cmd/granary"
	})
	for p := range packages.Postorder(roots) {
		if !isUnderAny(relativePath(p.PkgPath), []string{"core", "prod"}) {
			continue
		}
		if p.IllTyped {
			t.Fatalf("%s does not compile: %v", p.PkgPath, p.Errors)
		}
		linked = append(linked, p)
	}
	if schema.LevelMax(linked) == 0 {
		t.Fatalf("membership.LevelMax is not in the program's %d packages", len(linked))
	}
	return linked
}
