package clusterfile

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"granary/core/api/admin/layoutapi"
	"granary/core/layout"
	"granary/core/layout/plan"
)

func talk(t testing.TB) *ClusterDescription {
	t.Helper()
	const path = "testdata/talk.toml"
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	f, err := Parse(path, raw)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestParse(t *testing.T) {
	f := talk(t)
	if f.Params != (layout.Params{Replicas: 3, MinZones: 3, Partitions: 256}) || len(f.Nodes) != 7 {
		t.Errorf("got %+v", f)
	}
	if want := (Node{"digitale", "atuin", 10e12}); f.Nodes[2] != want {
		t.Errorf("got %+v, want %+v", f.Nodes[2], want)
	}
	small := `tolerance = 0.01
node = [{name = "a", zone = "x", capacity = 5}, {name = "b", zone = "y", capacity = "1Ki"},
	{name = "c", zone = "y", capacity = 20e12}]`
	f, err := Parse("-", []byte(small))
	want := &ClusterDescription{
		Params: layout.Params{Replicas: 3, Partitions: 256, Tolerance: 100},
		Nodes:  []Node{{"a", "x", 5}, {"b", "y", 1024}, {"c", "y", 20e12}},
	}
	if d := cmp.Diff(want, f); d != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, d)
	}
}

// TestParseErrors checks that each error names the file, and the line or the key and its node.
func TestParseErrors(t *testing.T) {
	const node = "[[node]]\nname = \"a\"\nzone = \"x\"\ncapacity = 1\n"
	for text, want := range map[string][]string{
		"":                                       {"f: no nodes: add a [[node]] table"},
		"replicas = \n" + node:                   {"f: line 1: "},
		"replicas = 17\n" + node:                 {"f: replicas 17: want 1 to 16"},
		"replicas = \"3\"\n" + node:              {"f: line 1: ", "cannot decode TOML string"},
		"partitions = 100\n" + node:              {"f: partitions 100: want a power of two"},
		"replicas = 2\nmin_zones = 3\n" + node:   {"f: zones 3: want 0 to 2, the number of replicas"},
		"replicas = 2\nmin_regions = 3\n" + node: {"f: regions 3: want 0 to 2, the number of replicas"},
		"tolerance = 1\n" + node:                 {`f: tolerance "1": too large; expected a percent`},
		"tolerance = 0.00001\n" + node:           {`f: tolerance "0.00001": finer than 0.01%; expected`},
		"tolerance = -0.1\n" + node:              {`f: tolerance "-0.1": not a percentage or fraction; expected`},
		"tolerance = \"1 %%\"\n" + node:          {`f: tolerance "1 %%": not a percentage or fraction`},
		"tolerance = true\n" + node:              {`f: tolerance "true": not a percentage or fraction`},
		"replica = 3\n" + node:                   {"f: line 1: unknown setting replica"},
		node + "colour = \"red\"\n":              {"f: line 5: unknown setting node.colour"},
		node + "[node.disk]\nsize = 1\n":         {"f: line 5: unknown setting node.disk"},
		node + "\"node.0\" = 1\n":                {"f: line 5: unknown setting node.node.0"},
		"[node]\nname = \"a\"\n":                 {"f: "},
		"node = [1]\n":                           {"f: line 1: ", "cannot decode TOML integer"},
		"replicas = 0\n[[node]]\n": {"f: replicas 0: want 1 to 16", `node 1 (""): name = "": expected a string`,
			`zone = "": expected a string`, "capacity: missing: add one"},
		"[[node]]\nname = \"a\"\nzone = 5\n": {"f: line 3: ", "cannot decode TOML integer"},
		"[[node]]\nname = \"a\"\nzone = \"x\"\ncapacity = \"lots\"\n": {`f: node 1 ("a"): capacity: size "lots": ` +
			`not a number; expected a number of bytes or a size such as 500G`},
		"[[node]]\nname = \"a\"\nzone = \" x\"\ncapacity = -1\n": {`f: node 1 ("a"): zone = " x"`,
			`capacity: -1: must be between 0 and 1024Pi bytes`},
		"[[node]]\nname = \"a\"\nzone = \"x\"\ncapacity = 1.5\n": {`f: node 1 ("a"): capacity: 1.5: expected a ` +
			`whole number of bytes, at most`},
		"[[node]]\nname = \"a\"\nzone = \"x\"\ncapacity = 1e99\n": {`f: node 1 ("a"): capacity: 1e+99: expected`},
		"[[node]]\nname = \"a\"\nzone = \"x\"\ncapacity = [1]\n": {`f: node 1 ("a"): capacity: [1]: expected a ` +
			`whole number of bytes, or a string`},
		node + node: {`f: node 2 ("a"): node 1 has the same name: names must be unique`},
		"node = [{name = \"a\", zone = \"x\", size = 1}]\n": {"f: line 1: unknown setting", "size"},
	} {
		f, err := Parse("f", []byte(text))
		if err == nil {
			t.Errorf("%q is taken as %+v", text, f)
			continue
		}
		for _, w := range want {
			if !strings.Contains(err.Error(), w) {
				t.Errorf("%q:\n%v\nlacks %q", text, err, w)
			}
		}
	}
}

// TestParseErrorsAreBounded checks that a fault which every node repeats is reported once.
func TestParseErrorsAreBounded(t *testing.T) {
	_, err := Parse("f", []byte(strings.Repeat("[[node]]\nname = \"a\"\nzone = \"x\"\n", 1000)))
	if err == nil || strings.Contains(err.Error(), "\n") {
		t.Errorf("got %v, want one error", err)
	}
}

func TestTolerance(t *testing.T) {
	for text, want := range map[string]Tolerance{
		"0":        0,
		"1%":       100,
		"0.01":     100,
		" 0.25 % ": 25,
		"50%":      5000,
		"0.0001":   1,
		"2.50%":    250,
		"0.5000":   5000,
	} {
		got, err := ParseTolerance(text)
		if got != want || err != nil {
			t.Errorf("ParseTolerance(%q) = %d, %v, want %d", text, got, err, want)
		}
		if back, err := ParseTolerance(got.String()); back != got || err != nil {
			t.Errorf("%v is read as %v, %v", got, back, err)
		}
	}
	for _, text := range []string{"", "%", ".5", "1", "51%", "-1%", "0.00001", "0.001%", "1e-2", "1%%"} {
		if got, err := ParseTolerance(text); err == nil {
			t.Errorf("ParseTolerance(%q) = %v, want an error", text, got)
		}
	}
}

// TestPrevious checks that a printed partition table parses back identically, and that an unchanged successor
// layout moves no data.
func TestPrevious(t *testing.T) {
	f := talk(t)
	report, err := plan.BuildReport(plan.ReportInput{Roles: f.Roles(), Params: f.Params, Names: f.NodeNames()})
	if err != nil {
		t.Fatal(err)
	}
	simulated := layoutapi.SimulationOf(report)
	printed, err := json.Marshal(simulated)
	if err != nil {
		t.Fatal(err)
	}
	back, names, err := ParsePreviousLayout("p", printed, &ClusterDescription{})
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(f.NodeNames(), names); d != "" {
		t.Errorf("names (-want +got):\n%s", d)
	}
	equal := cmp.Comparer(func(a, b []string) bool { return slices.Equal(a, b) }) // nil or empty
	if d := cmp.Diff(report.Next, back, equal); d != "" {
		t.Errorf("-printed +read:\n%s", d)
	}
	bare, err := json.Marshal(map[string]any{"table": simulated.Table, "more": 1})
	if err != nil {
		t.Fatal(err)
	}
	back, _, err = ParsePreviousLayout("p", bare, f)
	if err != nil {
		t.Fatal(err)
	}
	next, err := layout.Assign(f.Roles(), f.Params, back)
	if err != nil {
		t.Fatal(err)
	}
	if moves := next.CountMovesFrom(back); moves != 0 || next.Number != 2 {
		t.Errorf("version %d moves %d replicas", next.Number, moves)
	}
	smaller := &ClusterDescription{Params: f.Params, Nodes: f.Nodes[:6]}
	if back, _, err = ParsePreviousLayout("p", bare, smaller); err != nil || len(back.Roles) != 7 {
		t.Errorf("with a node that has gone: %v, %d roles", err, len(back.Roles))
	}
}

// TestPreviousDoubled checks that a table with doubled partitions moves no data when read back, that an
// invalid table is recomputed, and that a table without a split field gets no split.
func TestPreviousDoubled(t *testing.T) {
	f := talk(t)
	simulate := func(partitions int, prev *layout.Version) *plan.Report {
		t.Helper()
		f.Params.Partitions = partitions
		r, err := plan.BuildReport(plan.ReportInput{
			Roles:    f.Roles(),
			Params:   f.Params,
			Names:    f.NodeNames(),
			Previous: prev,
		})
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	read := func(s layoutapi.LayoutSimulation) *layout.Version {
		t.Helper()
		printed, err := json.Marshal(s)
		if err != nil {
			t.Fatal(err)
		}
		v, _, err := ParsePreviousLayout("p", printed, f)
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
	first := simulate(256, nil)
	doubled := layoutapi.SimulationOf(simulate(512, read(layoutapi.SimulationOf(first))))
	again := simulate(512, read(doubled))
	if doubled.Moves != 0 || doubled.Split != 1 || again.Migration.Replicas != 0 || again.Next.Split != 1 {
		t.Errorf("doubled: %d moves, split %d; again: %d, %d", doubled.Moves, doubled.Split,
			again.Migration.Replicas, again.Next.Split)
	}
	doubled.Split = 0
	if r := simulate(512, read(doubled)); r.Next.Split != 0 {
		t.Errorf("without saying that it was split, it is %d", r.Next.Split)
	}
	bent := layoutapi.SimulationOf(first)
	for i := range bent.Table {
		bent.Table[i] = []string{"celeri", "concombre", "io"}
	}
	if r := simulate(256, read(bent)); r.Migration.Replicas == 0 {
		t.Error("a table with two replicas in one zone was kept")
	}
}

func TestPreviousErrors(t *testing.T) {
	for text, want := range map[string]string{
		"":                                "p:1:1: ",
		"{\n\"table\":5}":                 "p:2:9: ",
		"{\n\"table\":[],":                "p:2:11: ",
		`{}`:                              "p: table: missing or empty; expected the output",
		`{"table":[["a"],["b"],["c"]]}`:   "a power of two",
		`{"table":[["a","b"],["a"]]}`:     `p: table: partition 1 is on ["a"]: expected 2 distinct nodes`,
		`{"table":[["a","a"]]}`:           `p: table: partition 0 is on ["a" "a"]: expected 2 distinct nodes`,
		`{"table":[[]]}`:                  "replicas 0",
		`{"table":[["a"]],"min_zones":2}`: "zones 2",
		`{"table":[["a"]],"version":-1}`:  "p:1:",
		`{"table":[["a"]],"nodes":[{"name":"a","zone":"","capacity":1}]}`: "zone \"\"",
	} {
		v, _, err := ParsePreviousLayout("p", []byte(text), &ClusterDescription{})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %+v, %v, want %q", text, v, err, want)
		}
	}
	_, _, err := ParsePreviousLayout("p", []byte(`{"table":[["a"]]}`), talk(t))
	if err == nil || !strings.Contains(err.Error(), "belongs to another cluster") {
		t.Errorf("a table of other nodes: %v", err)
	}
	_, _, err = ParsePreviousLayout("p", []byte(`{"table":[["a"]],"version":18446744073709551615}`),
		&ClusterDescription{})
	if err == nil || !strings.Contains(err.Error(), "version: 18446744073709551615: must be at most") {
		t.Errorf("a version out of range: %v", err)
	}
}

//fuzz:others
func FuzzParse(f *testing.F) {
	raw, err := os.ReadFile("testdata/talk.toml")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(raw)
	f.Add([]byte("node = [{name=\"a\", zone=\"b\", capacity=1}]\ntolerance=0.5\n[[node.x]]\n\"node.0\".y=1"))
	f.Fuzz(func(t *testing.T, raw []byte) {
		file, err := Parse("f", raw)
		if err != nil {
			return
		}
		if err := file.Params.Validate(); err != nil {
			t.Fatalf("taken from %q: %v", raw, err)
		}
		for _, r := range file.Roles() {
			if err := r.Validate(); err != nil {
				t.Fatalf("taken from %q: %v", raw, err)
			}
		}
	})
}

//fuzz:others
func FuzzPrevious(f *testing.F) {
	f.Add([]byte(`{"table":[["a","b"],["b","c"]],"nodes":[{"name":"a","zone":"x","capacity":5}]}`))
	file := &ClusterDescription{
		Params: layout.Params{Replicas: 2, Partitions: 4},
		Nodes:  []Node{{"a", "x", 10}, {"b", "y", 10}},
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		v, _, err := ParsePreviousLayout("p", raw, file)
		if err != nil || v.Params.Partitions > 64 {
			return
		}
		if _, err := layout.Assign(file.Roles(), file.Params, v); err != nil {
			t.Fatalf("nothing can follow %q: %v", raw, err)
		}
	})
}
