package study

import (
	"fmt"
	"testing"
)

func TestFormsOfTraces(t *testing.T) {
	const plain = "put t/a:b é 100 0s, get t/k 8 50µs, "
	for _, c := range []struct{ trace, settings, want, warning string }{
		{trace: traceHeader + "\n0,,put,a:b é,100\n5e-05,,get,k,\n", want: plain},
		{trace: "Key, id, Operation, size, start_s\n\"a:b é\", 7, PUT, 1e2, 0\nk, 7, GET, , 0.00005\n", want: plain},
		{trace: "sep=;\nstart_s;operation;key;size\n0;put;a:b é;100\n0,00005;get;k\n;;;\n", want: plain},
		{trace: "start_s\toperation\tsize\tkey\n0.00005\tget\t\tk\n0\tput\t100\ta:b é\n", want: plain},
		{
			trace:   "start_s,operation,key\n1800000000.5,head,k\n1800000002,get,k\n1800000099,get,k\n",
			want:    "head t/k 8 0s, get t/k 8 1.5s, ",
			warning: "last 1 of the 3 requests",
		},
		{trace: "start_s,operation,key,bytes\n1,get,k,100\n", want: "get t/k 8 1s, ", warning: "is named size"},
		{trace: "start_s,operation,key\n1,get,k\n1,get,k\n", want: "get t/k 8 1s, get t/k 8 1s, ", warning: "bursts"},
		{
			trace:    "start_s,operation,key\n1,get,k\n1,get,k\n2,get,k\n",
			settings: `, arrivals = "regular"`,
			want:     "get t/k 8 1s, get t/k 8 1.5s, get t/k 8 2s, ",
		},
	} {
		text := localStudy + `clients = [{ name = "t", trace = "t.csv"` + c.settings + ` }]`
		s, err := load(writeStudy(t, text, [2]string{"t.csv", c.trace}), Options{Stores: localStores})
		if err != nil {
			t.Errorf("%q: %v", c.trace, err)
			continue
		}
		got := ""
		for _, q := range s.variants[0].Clients[0].trace {
			got += fmt.Sprintf("%s %s %d %v, ", q.Operation, q.Key, q.Size, q.Start)
		}
		if got != c.want || (c.warning == "") != (s.warnings == nil) {
			t.Errorf("%q: got %q and the warnings %q, want %q", c.trace, got, s.warnings, c.want)
		}
		checkContains(t, fmt.Sprint(s.warnings), c.warning)
	}
}

func TestTracesShareTheirOrigin(t *testing.T) {
	text := localStudy + `clients = [{ name = "r", trace = "r.csv" }, { name = "w", trace = "w.csv" }]`
	s, err := load(writeStudy(t, text, [2]string{"r.csv", "start_s,operation,key\n1800000002,get,k\n"},
		[2]string{"w.csv", "start_s,operation,key\n1800000000,put,k\n"}), Options{Stores: localStores})
	if err != nil {
		t.Fatal(err)
	}
	if groups := s.variants[0].Clients; groups[0].trace[0].Start.Seconds() != 2 || groups[1].trace[0].Start != 0 {
		t.Errorf("the read begins at %v, and the write at %v", groups[0].trace[0].Start, groups[1].trace[0].Start)
	}
}

// Keys that differ only in their escaping stay different objects.
func TestAnyKeyReachesGranary(t *testing.T) {
	const trace = "start_s,operation,key\n0,put,a b?é#\n0.1,put,a%20b?é#\n0.2,get,a b?é#\n0.3,head,../x\n" +
		"0.4,delete,../x\n0.5,head,../x\n"
	const text = "topology = 'lan'\nduration = '1s'\nseeds = 1\nexpect = 'linearizable'\n" +
		"clients = [{ trace = 't.csv' }]"
	r := mustRun(t, writeStudy(t, text, [2]string{"t.csv", trace}), Options{})
	r.readRows(t, "runs.csv", Row{"requests": "6", "failed": "0"})
}
