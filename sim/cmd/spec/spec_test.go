package main

import (
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"
)

const root = "../../.."

// TestRulesMatchTheCode checks that every switch of every model names existing functions and mutants, and that a
// search shows whether it is needed. It does not need Spin.
func TestRulesMatchTheCode(t *testing.T) {
	models, err := loadModels(os.DirFS(filepath.Join(root, modelDir)))
	if err != nil {
		t.Fatal(err)
	}
	mutants := readMutantNames(t)
	functions := map[string][]string{} // by package directory

	for _, m := range models {
		for _, r := range m.rules {
			for _, function := range r.functions {
				dir, name := splitFunction(function)
				if functions[dir] == nil {
					functions[dir] = readFunctionNames(t, dir)
				}
				if !slices.Contains(functions[dir], name) {
					t.Errorf("%s/%s: there is no function %s", m.name, r.name, function)
				}
			}
			for _, mutant := range r.mutants {
				if !mutants[mutant] {
					t.Errorf("%s/%s: there is no mutant %q", m.name, r.name, mutant)
				}
			}
			if !slices.ContainsFunc(m.searches, func(s search) bool { return slices.Contains(s.off, r.name) }) {
				t.Errorf("%s/%s: the list of searches has no break or idle line for it", m.name, r.name)
			}
		}
	}
}

// receiverSyntax matches the parts of a receiver other than the name of its type.
var receiverSyntax = regexp.MustCompile(`[(*)]|\[.*\]`)

// splitFunction splits "core/a.(*T).f" into "core/a" and "T.f".
func splitFunction(function string) (dir, name string) {
	parent, base := path.Split(function)
	pkg, name, _ := strings.Cut(base, ".")
	return parent + pkg, receiverSyntax.ReplaceAllString(name, "")
}

// readFunctionNames returns the functions of a package as "f", and its methods as "T.f".
func readFunctionNames(t *testing.T, dir string) (names []string) {
	files, _ := filepath.Glob(filepath.Join(root, dir, "*.go"))
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		syntax, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range syntax.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if !ok {
				continue
			}
			name := fn.Name.Name
			if fn.Recv != nil {
				name = receiverSyntax.ReplaceAllString(types.ExprString(fn.Recv.List[0].Type), "") + "." + name
			}
			names = append(names, name)
		}
	}
	return names
}

// readMutantNames returns the titles of all patches in sim/mutants, and the further mutants that they test for.
func readMutantNames(t *testing.T) map[string]bool {
	patches, _ := filepath.Glob(root + "/sim/mutants/*/*.patch")
	call := regexp.MustCompile(`\.Mutant\("([^"]+)"\)`)
	names := map[string]bool{}
	for _, file := range patches {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		title, _, _ := strings.Cut(string(text), "\n")
		names[title] = true
		for _, match := range call.FindAllStringSubmatch(string(text), -1) {
			names[match[1]] = true
		}
	}
	return names
}

const lockModel = `/* rule WAIT: A client waits for the lock.
 * function: core/lock.(*Lock).Acquire
 * mutant: lock: no wait
 */
#ifndef WAIT
#define WAIT 1
#endif
byte waiting[CLIENTS];
`

func loadLockModel(source, list string) ([]*model, error) {
	return loadModels(fstest.MapFS{"lock.pml": {Data: []byte(source)}, "lock.searches": {Data: []byte(list)}})
}

func TestMalformedModelsAreRejected(t *testing.T) {
	for _, c := range []struct{ source, list, want string }{
		{lockModel, "clean tiny two", "lock.searches:1: want clean|break|idle"},
		{lockModel, "\nbreak small WIAT", "lock.searches:2: the model has no rule WIAT"},
		{lockModel, "clean small two CLIENT=2", "no bound CLIENT"},
		{lockModel, "clean small two CLIENTS", "not of the form NAME=VALUE"},
		{strings.Replace(lockModel, "mutant:", "see:", 1), "", "must name a function and a mutant"},
		{strings.Replace(lockModel, "WAIT 1", "WAIT 0", 1), "", "on by default"},
	} {
		_, err := loadLockModel(c.source, c.list)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got error %v, want %q", err, c.want)
		}
	}
}

func TestSelectSearches(t *testing.T) {
	models, err := loadLockModel(lockModel,
		"clean small two CLIENTS=2 # a comment\nclean large three CLIENTS=3\nbreak small WAIT CLIENTS=2\n")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		options options
		want    []string // nil for an error
	}{
		{options{}, []string{"CLIENTS=2", "CLIENTS=2 WAIT=0"}},
		{options{names: []string{"lock"}, all: true}, []string{"CLIENTS=2", "CLIENTS=3", "CLIENTS=2 WAIT=0"}},
		{options{names: []string{"lock/three"}}, []string{"CLIENTS=3"}},
		{options{off: []string{"WAIT"}, all: true}, []string{"CLIENTS=2 WAIT=0", "CLIENTS=3 WAIT=0"}},
		{options{names: []string{"lock/WAIT"}, set: []string{"CLIENTS=4"}}, []string{"CLIENTS=4 WAIT=0"}},
		{options{names: []string{"lock/two", "lock/four"}}, nil},
		{options{off: []string{"WIAT"}}, nil},
	} {
		searches, err := selectSearches(models, c.options)
		var got []string
		for _, s := range searches {
			got = append(got, strings.Join(s.defines(), " "))
		}
		if diff := cmp.Diff(c.want, got); diff != "" || (err != nil) != (c.want == nil) {
			t.Errorf("%+v: error %v, searches (-want +got):\n%s", c.options, err, diff)
		}
	}
}

func TestParseReport(t *testing.T) {
	const (
		clean   = "State-vector 12 byte, depth reached 15, errors: 0\n1.2e+08 states, stored\n"
		stopped = "Warning: Search not completed\n"
		failed  = stopped + "State-vector 12 byte, depth reached 15, errors: 1\n       18 states, stored\n"
	)
	for _, c := range []struct {
		report, violation, err string
		states                 int
	}{
		{report: clean, states: 120_000_000},
		{
			report:    "pan:1: assertion violated (x<2) (at depth 14)\n" + failed,
			states:    18,
			violation: "assertion violated (x<2)",
		},
		{report: "pan:1: block in d_step seq (at depth 14)\n" + failed, states: 18, err: "error in the model"},
		{report: "error: max search depth too small\n" + clean, states: 120_000_000, err: "deeper"},
		{report: "pan: reached -DMEMLIM bound\n" + stopped + clean, states: 120_000_000, err: "out of memory"},
		{report: "Interrupted\n" + stopped + clean, states: 120_000_000, err: "incomplete"},
		{report: "", err: "did not finish"},
	} {
		states, violation, err := parseReport(c.report)
		if states != c.states || violation != c.violation || (err != nil) != (c.err != "") ||
			(err != nil && !strings.Contains(err.Error(), c.err)) {
			t.Errorf("%q: got %d states, violation %q and error %v", c.report, states, violation, err)
		}
	}
}

func TestSummary(t *testing.T) {
	m := &model{name: "m"}
	results := []result{
		{search: search{model: m, kind: kindClean, name: "good"}},
		{search: search{model: m, kind: kindClean, name: "violated"}, violation: "violation"},
		{search: search{model: m, kind: kindClean, name: "incomplete"}, err: errors.New("incomplete")},
		{search: search{model: m, kind: kindBreak, name: "NEEDED"}, violation: "violation"},
		{search: search{model: m, kind: kindIdle, name: "NEEDED"}},
		{search: search{model: m, kind: kindBreak, name: "UNBROKEN"}},
		{search: search{model: m, kind: kindIdle, name: "IDLE"}},
		{search: search{model: m, kind: kindIdle, name: "BROKEN"}, violation: "violation"},
	}
	var out strings.Builder
	err := summarize(&out, results, 0)
	if want := "unexpected results: m/BROKEN m/UNBROKEN m/incomplete m/violated"; err == nil || err.Error() != want {
		t.Errorf("got error %v, want %q", err, want)
	}
	if want := "within their bounds: m/IDLE m/UNBROKEN\n"; !strings.HasSuffix(out.String(), want) {
		t.Errorf("the summary %q does not end with %q", out.String(), want)
	}
}
