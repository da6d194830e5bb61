package study

import (
	"errors"
	"io/fs"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/bench/cluster"
	"granary/netsim/wan"
	"granary/sim/fault"
	"granary/sim/testtier"
)

// The end of one fault does not undo another one.
func TestOverlappingRealFaults(t *testing.T) {
	v := mustLoad(t, `topology = "homes"
		duration = "10s"
		faults = ["1s zone-loss a for 2s", "2s isolate b1 for good", "2s kill a1 for 2s"]
		clients = [{ rate = 1, mix = { put = 100 } }]`, Options{Real: true}).variants[0]
	killA, cutAB := faultEffect{kind: fault.Kill}, faultEffect{fault.Isolate, 0, 1}
	cutAC, cutBC := faultEffect{fault.Isolate, 0, 2}, faultEffect{fault.Isolate, 1, 2}
	for second, effects := range [][]faultEffect{
		{}, {killA, cutAB, cutAC}, {killA, cutAB, cutAC, cutBC}, {killA, cutAB, cutBC}, {cutAB, cutBC},
	} {
		want := faultState{}
		for _, effect := range effects {
			want[effect] = true
		}
		got := (&processes{variant: v}).computeFaultState(v.plan, time.Duration(second)*time.Second)
		if diff := cmp.Diff(want, got, cmp.AllowUnexported(faultEffect{})); diff != "" {
			t.Errorf("after %d s (-want +got):\n%s", second, diff)
		}
	}
}

// A fault that outlasts the measured period still ends, so that pending requests can succeed.
func TestRealFaultEndsAfterMeasuredPeriod(t *testing.T) {
	v := mustLoad(t, `topology = "homes"
		duration = "2s"
		faults = ["1s kill a1 for 2s"]
		clients = [{ rate = 1, mix = { put = 100 } }]`, Options{Real: true}).variants[0]
	synctest.Test(t, func(t *testing.T) {
		nodes := []*cluster.Node{{LogFile: filepath.Join(t.TempDir(), "missing", "a1.log")}}
		p := &processes{variant: v, ctx: t.Context(), start: time.Now(), cluster: &cluster.Cluster{Nodes: nodes}}
		w := &workload{target: p, variant: v, ctx: t.Context()}
		if err := w.runPlan(&run{}); err != nil {
			t.Fatal(err)
		}
		p.sleep(2 * time.Second)
		if err := p.close(); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("got %v, want the failed attempt to restart the node", err)
		}
	})
}

func skipWithoutRealMode(t *testing.T) {
	testtier.SkipSlow(t)
	if err := wan.CheckPrivileges(); err != nil {
		t.Skip(err)
	}
	if _, err := exec.LookPath("ip"); err != nil {
		t.Skip(err)
	}
}

// prepareRealOptions builds granary for real processes, or skips the test if it cannot run them.
func prepareRealOptions(t *testing.T) Options {
	skipWithoutRealMode(t)
	bin := t.TempDir()
	build := exec.Command("go", "build", "-o", bin, "granary/prod/cmd/granary")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return Options{
		Real:     true,
		Programs: map[string]string{granary: filepath.Join(bin, "granary")},
	}
}

// A study runs on the real binary: the network delays its requests, and a fault takes its node down.
func TestRealProcesses(t *testing.T) {
	r := mustRun(t, writeStudy(t, `topology = "3dc-100ms-flat"
		duration = "6s"
		warmup = "0s"
		seeds = 1
		faults = ["1s zone-loss b for good"]
		network.between.delay = "20ms"
		systems = [{ type = "granary", nodes = ["a1", "b1", "c1"] }]
		clients = [
		  { name = "survivor", at = ["a1"], rate = 5, mix = { get = 50, put = 50 }, keys = 4 },
		  { name = "victim", at = ["b1"], rate = 5, mix = { put = 100 } },
		]`), prepareRealOptions(t))
	r.readRows(t, "requests.csv", Row{"clients": "victim", "phase": "during", "failure": "the node is down"})
	for _, row := range r.readRows(t, "summary.csv", Row{"clients": "survivor", "phase": "all"}) {
		if row["failed"] != "0" || row["read_after_write"] != "yes" || !(row.Number("mean_ms") >= 40) {
			t.Errorf("want successful requests that take at least a round trip: %v", row)
		}
	}
}

// A real node fetches the blocks that it has lost, while pings cross the same network.
func TestRealRepairWithPings(t *testing.T) {
	r := mustRun(t, writeStudy(t, strings.Replace(homeStudy, "60s", "25s", 1)+`faults = ["8s lost-blocks c1 for 1s"]
		clients = [
		  { name = "upload", at = ["b1"], concurrency = 1, count = 1, mix = { put = 100 }, size = "4MiB" },
		  { name = "list", at = ["b1"], concurrency = 1, count = 1, mix = { list = 100 } },
		  { name = "ping", at = ["a1"], ping = "d1", rate = 5 },
		]`), prepareRealOptions(t))
	upload := r.readRows(t, "summary.csv", Row{"clients": "upload", "failed": "0"})[0]
	checkNear(t, upload, "stored_mb", 3*4<<20/1e6, 0.3)
	r.readRows(t, "summary.csv", Row{"clients": "list", "failed": "0"})
	pings := r.readRows(t, "requests.csv", Row{"operation": "ping", "failure": ""})
	if fastest := slices.Min(pings.Numbers("latency_ms")); fastest < 24 || upload["catch_up_s"] == "0.000" {
		t.Errorf("a ping took %v ms and the repair %s s, want at least 24 and 0.25", fastest, upload["catch_up_s"])
	}
}

// Stores of the testbed run from the same source: they reach a zone behind NAT, meet the schedule at the chosen
// position, and keep their data when all their processes are killed.
func TestRealStores(t *testing.T) {
	skipWithoutRealMode(t)
	r := mustRun(t, writeStudy(t, `topology = "homes"
		duration = "9s"
		warmup = "0s"
		seeds = 1
		expect = "linearizable"
		schedule_start = "1h"
		network.zone = [{ name = "a", schedule = [{ for = "1h", delay = "0s" }, { for = "1h", delay = "50ms" }] }]
		faults = ["2s kill a1 for 1s", "2s kill b1 for 1s", "2s kill c1 for 1s"]
		systems = [{ type = "abd" }, { type = "raft", reads = "lease", leader = "c1" }]
		clients = [{ at = ["a1"], rate = 10, mix = { get = 80, put = 20 }, keys = 4 }]`),
		Options{Real: true, Stores: abdStores, Parallel: 2})
	for _, system := range []string{"abd", "raft"} {
		r.readRows(t, "requests.csv", Row{"system": system, "failure": "the node is down"})
		reads := r.readRows(t, "requests.csv", Row{"system": system, "operation": get, "phase": after, "failure": ""})
		if fastest := slices.Min(reads.Numbers("latency_ms")); system == "abd" && fastest < 2*120 {
			t.Errorf("a read took %v ms, want two round trips with the scheduled delay", fastest)
		}
	}
}
