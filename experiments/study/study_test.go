package study

import (
	"context"
	"errors"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/sim/check"
	"granary/sim/testbed"
	"granary/sim/testtier"
)

// results is the directory of a study's results.
type results string

func mustRun(t *testing.T, file string, o Options) results {
	t.Helper()
	o.Out = t.TempDir()
	if _, err := Run(t.Context(), file, o); err != nil {
		t.Fatal(err)
	}
	return results(o.Out)
}

func (r results) readText(t *testing.T, name string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(string(r), name))
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func (r results) readRows(t *testing.T, name string, where Row) Table {
	t.Helper()
	table, err := ReadTable(filepath.Join(string(r), name))
	if table = table.Where(where); err != nil || len(table) == 0 {
		t.Fatalf("%s has no row with %v: %v", name, where, err)
	}
	return table
}

func checkNear(t *testing.T, row Row, column string, want, tolerance float64) {
	t.Helper()
	if got := row.Number(column); !(math.Abs(got-want) <= tolerance) {
		t.Errorf("%s is %v, want %v ± %v, in %v", column, got, want, tolerance, row)
	}
}

// localStore keeps the values of one node, and serves one request at a time, in 10 ms.
type localStore struct {
	*testbed.Node
	values    map[string][]byte
	busyUntil time.Duration
	corrupts  bool
}

var localStores = map[string]testbed.OpenFunc{
	"local": func(n *testbed.Node) (testbed.Store, error) {
		return &localStore{Node: n, values: map[string][]byte{}}, nil
	},
}

func (s *localStore) awaitTurn(ctx context.Context) error {
	now := time.Duration(s.Env.Wall().UnixNano())
	s.busyUntil = max(s.busyUntil, now) + 10*time.Millisecond
	return s.Env.Sleep(ctx, s.busyUntil-now)
}

func (s *localStore) Get(ctx context.Context, key string) ([]byte, error) {
	err := s.awaitTurn(ctx)
	value := slices.Clone(s.values[key])
	if value == nil {
		return nil, testbed.ErrNotFound
	}
	if s.corrupts {
		value[len(value)-1]++
	}
	return value, err
}

func (s *localStore) Put(ctx context.Context, key string, value []byte) error {
	err := s.awaitTurn(ctx)
	s.values[key] = value
	return err
}

const localStudy = `topology = "3dc-100ms"
duration = "10s"
warmup = "0s"
seeds = 2
systems = [{ type = "local" }]
`

func TestOpenAndClosedLoops(t *testing.T) {
	r := mustRun(t, writeStudy(t, localStudy+`clients = [
		{ name = "closed", at = ["a1"], concurrency = 4, mix = { put = 100 }, size = "10kB" },
		{ name = "light", at = ["b1"], rate = 50, arrivals = "regular", mix = { get = 100 }, keys = 9, zipf = 1 },
		{ name = "overload", at = ["c1"], rate = 200, mix = { put = 100 } },
	]`), Options{Stores: localStores})

	closed := r.readRows(t, "summary.csv", Row{"clients": "closed"})[0]
	checkNear(t, closed, "p50_ms", 40, 0.2)
	checkNear(t, closed, "ok_per_s", 100, 0.5)
	checkNear(t, closed, "mb_per_s", 1, 0.01)

	light := r.readRows(t, "summary.csv", Row{"clients": "light"})[0]
	checkNear(t, light, "requests", 1000, 0)
	checkNear(t, light, "p99_ms", 10.1, 0)
	if light["p999_ms"] != "" {
		t.Errorf("1,000 requests have a p99.9 of %s", light["p999_ms"])
	}
	// The first of nine keys has the share 1/H(9) = 35 %.
	if n := len(r.readRows(t, "requests.csv", Row{"key": "light/1", "operation": "get"})); n < 310 || n > 400 {
		t.Errorf("the most popular key had %d of 1,000 requests", n)
	}

	// At twice the capacity, the queue grows by a second per second, and the throughput stays at the capacity.
	overload := r.readRows(t, "summary.csv", Row{"clients": "overload"})[0]
	checkNear(t, overload, "p50_ms", 5000, 500)
	checkNear(t, overload, "ok_per_s", 100, 1)
}

// lateTarget answers at once, but its sleeps end a second late, like those of a busy machine.
type lateTarget struct {
	target
	clock time.Duration
}

func (l *lateTarget) now() time.Duration                             { return l.clock }
func (l *lateTarget) sleep(d time.Duration)                          { l.clock += d + time.Second }
func (l *lateTarget) spawn(task func()) func()                       { task(); return func() {} }
func (*lateTarget) send(int, string, string, []byte) ([]byte, error) { return nil, nil }

func TestLatencyCountsFromIntendedStart(t *testing.T) {
	w := &workload{target: &lateTarget{}, variant: mustLoad(t, validStudy, Options{}).variants[0], ctx: t.Context()}
	w.runOpenLoop(slices.Values([]request{{Node: "a1", Operation: remove, Start: time.Second}}))
	if q := w.requests[0]; q.Start != time.Second || q.Latency != time.Second {
		t.Errorf("start %v, latency %v; want 1s for both", q.Start, q.Latency)
	}
}

func TestTraceAndPhases(t *testing.T) {
	const trace = traceHeader + "\n0.5,,GET,old,100\n1,a1,put,dir/new,2KiB\n2.5,b1,get,old,\n4,b1,get,old,\n"
	file := writeStudy(t, localStudy+`faults = ["2s crash b1 for 1s"]
		clients = [{ name = "t", trace = "t.csv" }]`, [2]string{"t.csv", trace})
	r := mustRun(t, file, Options{Stores: localStores, Seeds: 1})

	// b1 never receives the value that was prefilled through a1, so its read is stale.
	want := `system,seed,clients,node,operation,key,size,phase,start_s,latency_ms,failure,stale,went_back,` +
		`value_id,call_event,return_event
local,1,,a1,put,t/old,100,warmup,-0.010100,10.100,,false,false,1,1,2
local,1,t,a1,get,t/old,100,before,0.500000,10.100,,false,false,1,3,4
local,1,t,a1,put,t/dir/new,2048,before,1.000000,10.100,,false,false,3,5,6
local,1,t,b1,get,t/old,0,during,2.500000,0.100,the node is down,false,false,0,7,8
local,1,t,b1,get,t/old,0,after,4.000000,10.100,,true,false,0,9,10
`
	if diff := cmp.Diff(want, r.readText(t, "requests.csv")); diff != "" {
		t.Errorf("requests.csv (-want +got):\n%s", diff)
	}
	checkNear(t, r.readRows(t, "summary.csv", Row{"operation": "put", "phase": "before"})[0], "ok_per_s", 0.5, 0)
	checkNear(t, r.readRows(t, "summary.csv", Row{"phase": "during"})[0], "failed_percent", 100, 0)
	if !strings.Contains(r.readText(t, "t-get-time.svg"), "crash b1") {
		t.Error("the figure does not mark the fault")
	}
}

func TestFiguresOfSweptFaults(t *testing.T) {
	r := mustRun(t, writeStudy(t, localStudy+`faults = "$plan"
		clients = [{ name = "c", at = ["a1"], rate = 10, mix = { put = 50, get = 50 }, keys = 1 }]
		sweep.plan = [[], ["1s crash b1 for 8s"], ["1s pause c1 for 8s"]]`), Options{Stores: localStores})
	overTime := r.readText(t, "c-put-time.svg")
	for _, label := range []string{"crash b1, plan 1s crash", "pause c1, plan 1s pause"} {
		if !strings.Contains(overTime, label) {
			t.Errorf("the figure over time has no mark %q", label)
		}
	}
	if strings.Contains(r.readText(t, "c-put-p50.svg"), "during") {
		t.Error("the comparison covers only the faults, which one variant does not have")
	}
}

func TestWrongContentFailsTheChecks(t *testing.T) {
	corrupt := func(n *testbed.Node) (testbed.Store, error) {
		return &localStore{Node: n, values: map[string][]byte{}, corrupts: true}, nil
	}
	file := writeStudy(t, localStudy+`clients = [{ at = ["a1"], rate = 1, mix = { get = 100 }, keys = 1 }]`)
	r := mustRun(t, file, Options{Stores: map[string]testbed.OpenFunc{"local": localStores["local"], "bad": corrupt}})
	r.readRows(t, "summary.csv", Row{"system": "local", "failed": "0", "linearizable": "yes"})
	r.readRows(t, "summary.csv", Row{"system": "bad", "failed_percent": "100.000", "linearizable": "no"})
	r.readRows(t, "requests.csv", Row{"system": "bad", "failure": "wrong content"})
}

// The quorum store is stale exactly if its quorums need not intersect.
func TestQuorumSizes(t *testing.T) {
	r := mustRun(t, writeStudy(t, `topology = "3dc-100ms"
		duration = "5s"
		seeds = 1
		clients = [{ rate = 10, mix = { get = 60, put = 30, delete = 10 }, keys = 2 }]
		systems = [{ type = "quorum", nodes = ["a1", "b1", "c1"], r = "$r", w = "$w" }]
		sweep = { r = [1, 3], w = [1, 3] }`), Options{})
	for _, row := range r.readRows(t, "summary.csv", Row{"operation": "get"}) {
		intersects := row.Number("r")+row.Number("w") > 3
		isFresh, isLocal := row["stale"] == "0", row.Number("p50_ms") < 1
		if isFresh != intersects || (row["read_after_write"] == "yes") != intersects || isLocal != (row["r"] == "1") {
			t.Errorf("R = %s, W = %s: %v", row["r"], row["w"], row)
		}
	}
}

func TestSameFileGivesSameCSV(t *testing.T) {
	testtier.SkipSlow(t)
	o := Options{Seeds: 2, Systems: []string{"granary", "raft", "quorum"}}
	lighter := strings.NewReplacer("concurrency = 2", "concurrency = 1\npause = \"1s\"", "[1, 2.5]", "[1]")
	file := writeStudy(t, lighter.Replace(validStudy))
	first, second := mustRun(t, file, o), mustRun(t, file, o)
	for _, f := range resultFiles {
		if first.readText(t, f.name) != second.readText(t, f.name) {
			t.Errorf("%s differs between two runs", f.name)
		}
	}

	startsOf := func(system, seed string) []float64 {
		where := Row{"system": system, "seed": seed, "clients": "first"}
		return first.readRows(t, "requests.csv", where).Numbers("start_s")
	}
	if !slices.Equal(startsOf("granary", "1"), startsOf("raft", "1")) {
		t.Error("the systems received different requests")
	}
	if slices.Equal(startsOf("granary", "1"), startsOf("granary", "2")) {
		t.Error("two seeds gave the same requests")
	}
}

// The settings of granary reach the cluster: the code determines the traffic, and the level the latency.
func TestGranarySettings(t *testing.T) {
	testtier.SkipSlow(t)
	r := mustRun(t, writeStudy(t, `topology = "3dc-100ms-flat"
		duration = "10s"
		seeds = 1
		clients = [
		  { name = "large", at = ["a1"], rate = 0.3, arrivals = "regular", mix = { put = 100 }, size = "2MiB" },
		  { name = "small", at = ["a1"], rate = 5, mix = { get = 100 }, keys = 1 },
		]
		systems = [
		  { name = "copies", type = "granary", consistency = "eventual" },
		  { name = "coded", type = "granary", code = "2+1" },
		]`), Options{})
	copies := r.readRows(t, "summary.csv", Row{"system": "copies", "clients": "small"})[0]
	coded := r.readRows(t, "summary.csv", Row{"system": "coded", "clients": "small"})[0]
	checkNear(t, copies, "zone_mb", 15.5, 3) // 6.3 MB, for each of two other zones
	checkNear(t, coded, "zone_mb", 7.5, 2)
	checkNear(t, copies, "p50_ms", 0, 1)
	checkNear(t, coded, "p50_ms", 100, 1)
}

// cancelingWriter ends a context when it receives the first line of progress.
type cancelingWriter struct{ cancel func() }

func (w cancelingWriter) Write(p []byte) (int, error) { w.cancel(); return len(p), nil }

func TestInterruptedStudyKeepsItsRuns(t *testing.T) {
	quorumStudy := strings.Replace(localStudy, "local", "quorum", 1)
	file := writeStudy(t, quorumStudy+`clients = [{ at = ["a1"], rate = 1, mix = { put = 100 } }]`)
	ctx, cancel := context.WithCancel(t.Context())
	o := Options{Out: t.TempDir(), Seeds: 3, Progress: cancelingWriter{cancel}}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // one run at a time
	summary, err := Run(ctx, file, o)
	if !errors.Is(err, context.Canceled) || summary[0]["runs"] != "1" {
		t.Fatalf("got %v and %v, want one run and an interruption", summary, err)
	}
	if !strings.Contains(results(o.Out).readText(t, "report.html"), "only 1 of 3 runs") {
		t.Error("the report does not say that it is incomplete")
	}

	countSaved := func() int {
		var progress strings.Builder
		o.Progress = &progress
		if _, err := Run(t.Context(), file, o); err != nil {
			t.Fatal(err)
		}
		return strings.Count(progress.String(), "saved earlier")
	}
	if n := countSaved(); n != 1 {
		t.Errorf("the second attempt reused %d runs, want 1", n)
	}
	if results(o.Out).readText(t, "summary.csv") != mustRun(t, file, o).readText(t, "summary.csv") {
		t.Error("the resumed study differs from an uninterrupted one")
	}
	file = writeStudy(t, quorumStudy+`clients = [{ at = ["a1"], rate = 2, mix = { put = 100 } }]`)
	if n := countSaved(); n != 0 {
		t.Errorf("a changed study reused %d runs", n)
	}
	o.Stores = localStores
	countSaved()
	if n := countSaved(); n != 3 {
		t.Errorf("with a custom store, the study reused %d runs, want only the 3 of the quorum store", n)
	}
}

// Real clusters that share a machine affect each other, and simulations do not.
func TestParallelIdentifiesOnlyRealRuns(t *testing.T) {
	program := writeStudy(t, "") // any file will do
	pathOf := func(isReal bool, parallel int) string {
		s := mustLoad(t, validStudy, Options{Programs: map[string]string{"wan": program, granary: program}})
		s.Real, s.Parallel = isReal, parallel
		jobs, err := s.planJobs()
		if err != nil {
			t.Fatal(err)
		}
		return jobs[0].path
	}
	if pathOf(true, 3) == pathOf(true, 1) {
		t.Error("a cluster that has the machine to itself reuses the runs of clusters that shared it")
	}
	if pathOf(true, 0) != pathOf(true, 1) || pathOf(false, 3) != pathOf(false, 1) {
		t.Error("equivalent runs are not reused")
	}
}

func TestEstimate(t *testing.T) {
	// uniform returns n latencies from step to n times step.
	uniform := func(n int, step float64) *sample {
		s := &sample{}
		for i := n; i > 0; i-- {
			s.latencies = append(s.latencies, float64(i)*step)
		}
		return s
	}
	for _, c := range []struct {
		samples []*sample
		want    string
	}{
		// The deviation is 4.95, and t is 4.303 for two degrees of freedom.
		{[]*sample{uniform(500, 1), uniform(500, 1.01), uniform(500, 1.02)}, "499.950 487.654 512.246"},
		{[]*sample{uniform(1000, 1)}, "990.000  "},
		{[]*sample{uniform(999, 1)}, "  "},
		{[]*sample{uniform(550, 1), uniform(450, 1)}, "  "}, // five and four requests lie above
		{[]*sample{uniform(2000, 1), uniform(99, 1)}, "  "},
	} {
		mean, low, high := percentileMetric("", 990).estimate(make([]*run, len(c.samples)), c.samples)
		if got := formatCell(mean) + " " + formatCell(low) + " " + formatCell(high); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestUnfinishedCatchUpHasNoMean(t *testing.T) {
	m := metrics[slices.IndexFunc(metrics, func(m metric) bool { return m.name == "catch_up_s" })]
	runs := []*run{{CatchUp: &catchUp{IsComplete: true}}, {CatchUp: &catchUp{}}}
	if mean, _, _ := m.estimate(runs, []*sample{{}, {}}); !math.IsNaN(mean) {
		t.Errorf("the mean is %v, although a run has not caught up", mean)
	}
}

func TestReadsThatWentBack(t *testing.T) {
	var h check.History
	begin := func(kind check.OpKind, value check.ValueID) int {
		return h.Begin(0, check.Op{Kind: kind, Key: "k", Value: value, Size: -1})
	}
	h.End(0, begin(check.Put, 1), check.OK)
	begin(check.Put, 2) // it is never acknowledged, so no read is stale
	overlapping := begin(check.Get, 1)
	h.End(0, begin(check.Get, 2), check.OK)
	h.End(0, overlapping, check.OK)
	h.End(0, begin(check.Get, 1), check.OK)

	r, got := &run{}, make([]request, len(h.Ops))
	if err := r.checkHistory(&h, got, 0); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]request{4: {WentBack: true}}, got); diff != "" {
		t.Errorf("anomalies (-want +got):\n%s", diff)
	}
	if r.ReadAfterWrite != holds || r.Linearizable != violated {
		t.Errorf("read-after-write: %v, linearizable: %v", r.ReadAfterWrite, r.Linearizable)
	}
}
