package study

import (
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"testing"

	"granary/experiments/internal/baseline/fourround"
	"granary/experiments/internal/baseline/lockstore"
	"granary/netsim"
	"granary/sim/testbed"
	"granary/sim/testbed/abd"
	"granary/sim/testtier"
)

var abdStores = map[string]testbed.OpenFunc{"abd": abd.Open(true)}

func TestMain(m *testing.M) {
	Init(abdStores)
	os.Exit(m.Run())
}

// Pings involve no system, so they must take equally long beside each, although the systems need different times to
// start and to write their keys. The tolerance covers the packets of idle nodes, which share the queues.
func TestPingsAreEqualBesideEverySystem(t *testing.T) {
	testtier.SkipSlow(t)
	for _, preset := range netsim.PresetNames() {
		topology, _ := netsim.Preset(preset)
		r := mustRun(t, writeStudy(t, fmt.Sprintf(`topology = %q
			duration = "20s"
			seeds = 1
			systems = [{ type = "granary" }, { type = "raft" }, { type = "quorum" }]
			clients = [
			  { name = "ping", at = [%q], ping = %q, rate = 20 },
			  { name = "keys", at = [%[2]q], rate = 0.0001, mix = { get = 100 }, keys = 40, size = 8 },
			]`, preset, topology.Nodes[0].Name, topology.Nodes[len(topology.Nodes)/2].Name)), Options{})
		means := r.readRows(t, "summary.csv", Row{"clients": "ping"}).Numbers("mean_ms")
		t.Log(preset, means)
		if len(means) != 3 || slices.Max(means) > 1.03*slices.Min(means) {
			t.Errorf("%s: pings take %v ms beside granary, Raft and the quorum store", preset, means)
		}
	}
}

func TestSeedChoosesThePhase(t *testing.T) {
	const text = localStudy + `clients = [{ at = ["a1"], ping = "b1", rate = 10 }]
		network.between.jitter = "0s"
		network.zone = [{ name = "a", schedule = [{ for = "1h", delay = "0s" }, { for = "1h", delay = "50ms" }] }]`
	for setting, want := range map[string][]float64{"": {100, 200}, "schedule_start = '1h'\n": {200, 200}} {
		r := mustRun(t, writeStudy(t, setting+text), Options{Stores: localStores})
		if got := r.readRows(t, "runs.csv", nil).Numbers("max_ms"); !slices.Equal(got, want) {
			t.Errorf("with %q, the pings of two seeds take up to %v ms, want %v", setting, got, want)
		}
	}
}

// A baseline that sends anything twice under load would collapse long before its link is full. The load rises until
// the clients' uplink carries four fifths of its 10 Mbit/s.
func TestBytesPerRequestStayConstant(t *testing.T) {
	testtier.SkipSlow(t)
	stores := map[string]testbed.OpenFunc{"lockstore": lockstore.Open, "fourround": fourround.Open}
	const text = `topology = "3dc-100ms"
		duration = "5s"
		warmup = "5s"
		seeds = 1
		network.zone = [{ name = "a", up = "10Mbit/s", queue = "200ms" }]
		systems = [{ nodes = ["a1", "b1", "c1"], SYSTEM }]
		[[clients]]
		at = ["a1"]
		rate = RATE
		arrivals = "regular"
		mix = { get = 50, put = 50 }
		keys = 200
		size = 2000`
	for _, system := range []string{`type = "raft"`, `type = "raft", reads = "lease"`, `type = "raft", reads = "local"`,
		`type = "quorum"`, `type = "lockstore"`, `type = "fourround"`} {
		measure := func(rate float64) (bytesPerRequest, utilization float64) {
			file := writeStudy(t, strings.NewReplacer("SYSTEM", system, "RATE", fmt.Sprint(rate)).Replace(text))
			name := strings.Split(system, `"`)[1]
			rows := mustRun(t, file, Options{Stores: stores, Systems: []string{name}}).readRows(t, "summary.csv", nil)
			if rows.Sum("failed") > 0 || math.Abs(rows.Sum("ok_per_s")/rate-1) > 0.1 {
				t.Errorf("%s at %.0f per second: %v fail, and %v per second succeed", system, rate, rows.Sum("failed"),
					rows.Sum("ok_per_s"))
			}
			return rows[0].Number("zone_mb") * 1e6 / rows.Sum("requests"), rows[0].Number("uplink_mb") * 8 / 5 / 10
		}
		const lightRate = 80
		light, utilization := measure(lightRate)
		heavy, utilization := measure(lightRate * 0.9 / utilization)
		t.Log(system, light, heavy, utilization)
		if utilization < 0.75 || heavy > 1.1*light {
			t.Errorf("%s: %.0f bytes per request, but %.0f with %.0f %% of the uplink", system, light, heavy,
				100*utilization)
		}
	}
}

// As in etcd, a follower asks the leader only for an index, and serves the value itself.
func TestRaftReadsMoveNoValues(t *testing.T) {
	r := mustRun(t, writeStudy(t, `topology = "3dc-100ms-flat"
		duration = "2s"
		warmup = "5s"
		seeds = 1
		systems = [{ type = "raft", nodes = ["a1", "b1", "c1"] }]
		clients = [{ at = ["b1"], rate = 20, mix = { get = 100 }, keys = 1, size = 100_000 }]`), Options{})
	if row := r.readRows(t, "summary.csv", nil)[0]; row.Number("requests") < 10 || row.Number("zone_mb") > 0.1 {
		t.Errorf("%s reads move %s MB between the zones", row["requests"], row["zone_mb"])
	}
}

func TestRaftSettings(t *testing.T) {
	r := mustRun(t, writeStudy(t, `topology = "3dc-100ms-flat"
		duration = "2s"
		warmup = "0s"
		seeds = 1
		systems = [{ type = "raft", nodes = ["c1", "b1", "a1"], leader = "c1", reads = "$reads" }]
		clients = [{ name = "c", at = ["a1", "c1"], by_node = true, rate = 20, mix = { get = 100 }, keys = 1 }]
		sweep.reads = ["index", "lease", "local"]`), Options{})
	for reads, want := range map[string][2]float64{"index": {200, 100}, "lease": {100, 0}, "local": {0, 0}} {
		for i, clients := range []string{"c@a1", "c@c1"} {
			checkNear(t, r.readRows(t, "summary.csv", Row{"reads": reads, "clients": clients})[0], "p50_ms", want[i], 1)
		}
	}
	checkContains(t, r.readText(t, "report.html"), "raft on a1, b1, c1; reads lease; first leader c1")
}

func TestUnequalClientsAreReported(t *testing.T) {
	s := mustLoad(t, validStudy+"[[systems]]\ntype = 'raft'\nnodes = ['a1', 'b1']", Options{})
	checkContains(t, fmt.Sprint(s.warnings), "granary and raft get different requests")
}

func checkContains(t *testing.T, text string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing from:\n%.2000s", want, text)
		}
	}
}
