package lint

import (
	"regexp"
	"strings"
	"testing"

	"granary/core/lib/golden"
)

// TestArchitecture compares the tables of packages and of calls between nodes with the code.
func TestArchitecture(t *testing.T) {
	files := filesOf(t)
	calls, faults := RPCTable(files)
	for _, fault := range faults {
		t.Error(fault)
	}
	checkGeneratedTable(t, "docs/internals/packages.md", "packages", granaryLattice(t).PackageTable(files))
	checkGeneratedTable(t, "core/lib/rpc/METHODS.md", "calls", calls)
}

// checkGeneratedTable compares table with the part of a page that follows the comment with the given name.
func checkGeneratedTable(t *testing.T, page, name, table string) {
	t.Helper()
	path := rootOf(t) + "/" + page
	text := readText(t, path)
	printed := regexp.MustCompile(`(?s)(<!-- ` + name + `: [^>]*-->\n).*?(<!-- end -->)`)
	if !printed.MatchString(text) {
		t.Fatalf("%s has no place for %s", page, name)
	}
	golden.Check(t, path, printed.ReplaceAllString(text, "${1}\n"+strings.ReplaceAll(table, "$", "$$")+"\n${2}"))
}

func TestRPCTableReportsUndocumentedMethods(t *testing.T) {
	const text = `package p

// methodGood returns a row
// from a replica. It never blocks.
var methodGood = rpc.NewMethod[a, b]("p.good", rpc.Meta)

var methodBad = rpc.NewMethod[a, b]("p.bad", rpc.Meta)
`
	table, faults := RPCTable([]*File{ParseFile("core/p/p.go", text)})
	if len(faults) != 1 || !strings.Contains(faults[0], "p.bad") {
		t.Errorf("faults %q, want one about p.bad", faults)
	}
	if want := "| `p.good` | returns a row from a replica |\n"; !strings.HasSuffix(table, want) {
		t.Errorf("table %q, want its end to be %q", table, want)
	}
}
