package lint

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"granary/core/lib/golden"
)

// TestArchitecture compares the tables of packages and of calls in docs/internals/architecture.md with the code.
func TestArchitecture(t *testing.T) {
	files := filesOf(t)
	calls, faults := RPCTable(files)
	for _, fault := range faults {
		t.Error(fault)
	}
	path := rootOf(t) + "/docs/internals/architecture.md"
	doc, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	text := string(doc)
	for name, table := range map[string]string{"packages": granaryLattice(t).PackageTable(files), "calls": calls} {
		printed := regexp.MustCompile(`(?s)(<!-- ` + name + `: [^>]*-->\n).*?(<!-- end -->)`)
		if !printed.MatchString(text) {
			t.Fatalf("%s has no place for %s", path, name)
		}
		text = printed.ReplaceAllString(text, "${1}\n"+strings.ReplaceAll(table, "$", "$$")+"\n${2}")
	}
	golden.Check(t, path, text)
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
