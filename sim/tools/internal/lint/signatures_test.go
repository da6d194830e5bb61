package lint

import (
	"fmt"
	"go/ast"
	"go/types"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// exposedPackages are not public API, although public signatures name some of their types. A change to one of those
// types changes the public API, so the list should not grow.
var exposedPackages = []string{
	"core/service/nodeinfo",
	"core/api/admin/route",
	"core/api/audit",
	"core/cluster/membership",
	"core/mail",
	"core/node",
	"core/s3/auth",
	"core/s3/lifecycle",
	"core/service/alert",
	"core/service/health",
	"core/store/block",
	"core/store/block/local",
	"core/store/block/transfer",
	"core/store/bucket",
	"core/store/identity",
	"core/store/table/merkle",
	"core/store/table/repair",
	"core/store/table/replica",
	"core/store/table/rowkey",
	"sim/model/checker",
	"sim/model/driver",
	"sim/outside",
	"sim/wire",
}

// TestPublicSignatures checks that every type that a public package asks for or returns is exported, and comes from
// a public package or from one of exposedPackages.
func TestPublicSignatures(t *testing.T) {
	var public []*types.Package
	notAPI := map[string]bool{} // by import path
	for _, p := range typedPackages(t) {
		for _, f := range p.Syntax {
			switch doc := f.Doc.Text(); {
			case strings.Contains(doc, isAPI):
				public = append(public, p.Types)
			case strings.Contains(doc, isNotAPI):
				notAPI[p.PkgPath] = !slices.Contains(exposedPackages, relativePath(p.PkgPath))
			}
		}
	}

	for _, p := range public {
		for _, problem := range findHiddenTypes(p, notAPI) {
			t.Errorf("%s: %s, which is not public API", relativePath(p.Path()), problem)
		}
	}
	if len(public) == 0 {
		t.Error("found no public package")
	}
}

type singleImporter struct{ pkg *types.Package }

func (i singleImporter) Import(string) (*types.Package, error) { return i.pkg, nil }

func TestPublicSignaturesReportsHiddenTypes(t *testing.T) {
	check := func(path, source string, imported *types.Package) *types.Package {
		f := ParseFile("p.go", source)
		config := types.Config{Importer: singleImporter{imported}}
		p, err := config.Check(path, f.Set, []*ast.File{f.Syntax}, nil)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	private := check("m/internal/x", "package x; type T int", nil)
	public := check("m/p", `package p
		import "m/internal/x"
		type hidden int
		type List[E any] []E
		type Good struct{ private x.T; Next *Good }
		type Field struct{ F map[string][]x.T }
		type Interface interface{ M() hidden }
		type Method int
		func (*Method) M(func(x.T)) {}
		func (Good) m(x.T) {}
		func Result() List[*x.T] { return nil }
		func private(x.T) {}
		var Variable hidden`, private)

	want := []string{"Field uses m/internal/x.T", "Interface uses m/p.hidden", "Method uses m/internal/x.T",
		"Result uses m/internal/x.T", "Variable uses m/p.hidden"}
	if diff := cmp.Diff(want, findHiddenTypes(public, nil)); diff != "" {
		t.Errorf("problems (-want +got):\n%s", diff)
	}

	unstable := check("m/y", "package y; type T int", nil)
	public = check("m/q", `package q; import "m/y"; var Variable y.T`, unstable)
	got := findHiddenTypes(public, map[string]bool{"m/y": true})
	if diff := cmp.Diff([]string{"Variable uses m/y.T"}, got); diff != "" {
		t.Errorf("problems with a package that is not public API (-want +got):\n%s", diff)
	}
}

// findHiddenTypes reports the types in the exported declarations of a package that are unexported, internal, or from
// a package whose import path is in notAPI.
func findHiddenTypes(p *types.Package, notAPI map[string]bool) (problems []string) {
	for _, name := range p.Scope().Names() {
		if !ast.IsExported(name) {
			continue
		}
		visit := func(o *types.TypeName) {
			if o.Pkg() != nil && (!o.Exported() || isInternal(o.Pkg().Path()) || notAPI[o.Pkg().Path()]) {
				problems = append(problems, fmt.Sprintf("%s uses %s.%s", name, o.Pkg().Path(), o.Name()))
			}
		}

		o := p.Scope().Lookup(name)
		_, isType := o.(*types.TypeName)
		if named, ok := o.Type().(*types.Named); ok && isType {
			visitTypeNames(named.Underlying(), visit)
			visitMembers(slices.Collect(named.Methods()), visit)
		} else if isType {
			visitTypeNames(types.Unalias(o.Type()), visit)
		} else {
			visitTypeNames(o.Type(), visit)
		}
	}
	return problems
}

// visitTypeNames calls visit for the named types of which t is composed, except in unexported fields and methods.
func visitTypeNames(t types.Type, visit func(*types.TypeName)) {
	switch t := t.(type) {
	case interface {
		Obj() *types.TypeName
		TypeArgs() *types.TypeList
	}: // a defined type or an alias
		visit(t.Obj())
		for argument := range t.TypeArgs().Types() {
			visitTypeNames(argument, visit)
		}
	case *types.Map:
		visitTypeNames(t.Key(), visit)
		visitTypeNames(t.Elem(), visit)
	case interface{ Elem() types.Type }:
		visitTypeNames(t.Elem(), visit)
	case *types.Signature:
		for _, v := range slices.AppendSeq(slices.Collect(t.Params().Variables()), t.Results().Variables()) {
			visitTypeNames(v.Type(), visit)
		}
	case *types.Struct:
		visitMembers(slices.Collect(t.Fields()), visit)
	case *types.Interface:
		visitMembers(slices.Collect(t.Methods()), visit)
	}
}

func visitMembers[O types.Object](members []O, visit func(*types.TypeName)) {
	for _, m := range members {
		if m.Exported() {
			visitTypeNames(m.Type(), visit)
		}
	}
}
