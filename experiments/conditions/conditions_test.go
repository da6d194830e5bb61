package main

import (
	"encoding/csv"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/netsim"
	"granary/sim/testtier"
)

// The output of a run depends only on its seed.
func TestOutputIsDeterministic(t *testing.T) {
	testtier.SkipSlow(t)
	tables := func() string {
		var cells [][]*run
		for _, system := range []string{granary, raftTry, raftQueue} {
			cells = append(cells, []*run{{runConfig: runConfig{
				system:  system,
				seed:    3,
				clients: 2,
				shared:  true,
				window:  6 * time.Second,
			}}})
		}
		for _, cell := range cells {
			if err := measureAll(cell); err != nil {
				t.Fatal(err)
			}
		}
		return string(contentionCSV(cells)) + string(outagesCSV(cells))
	}
	if d := cmp.Diff(tables(), tables()); d != "" {
		t.Errorf("two runs of a seed differ:\n%s", d)
	}
}

// A run fails if two clients hold the same lock.
func TestDetectsLockHeldTwice(t *testing.T) {
	topology, err := netsim.Preset("3dc-100ms")
	if err != nil {
		t.Fatal(err)
	}
	r := &run{runConfig: runConfig{
		system:     raftTry,
		clients:    2,
		shared:     true,
		failedZone: noFailure,
		window:     time.Second,
	}}
	s, err := openRaft(r, topology)
	if err != nil {
		t.Fatal(err)
	}
	defer s.sched.Stop()
	s.acquire = func(*lockClient, string) (string, error) { return "everybody gets it", nil }
	s.release = func(*lockClient, string, string) error { return nil }
	if err := r.runClients(s); err == nil || !strings.Contains(err.Error(), "lock is held twice") {
		t.Errorf("got %v, want that the lock is held twice", err)
	}
}

// TestContendedLockMakesProgress checks that clients polling a taken lock do not keep its holder from releasing
// it. Each refused attempt reads the row, and may try to complete the holder's pending write.
func TestContendedLockMakesProgress(t *testing.T) {
	testtier.SkipSlow(t)
	r := &run{runConfig: runConfig{
		system:     granary,
		seed:       1,
		clients:    32,
		shared:     true,
		failedZone: noFailure,
		window:     time.Second,
	}}
	if err := r.measure(); err != nil {
		t.Fatalf("%.200s", err)
	}
	if len(r.acquisitions) < r.clients {
		t.Errorf("%d of %d clients got the lock", len(r.acquisitions), r.clients)
	}
}

// The committed data supports the verdict in README.md.
func TestDataSupportsVerdict(t *testing.T) {
	free := table(t, "data.csv", 4, 5)
	for _, site := range []string{"a", "b", "c"} {
		if ms := free["granary,own,3,"+site]; ms < 190 || ms > 212 {
			t.Errorf("granary, site %s: a free lock takes %v ms", site, ms)
		}
		if ms := free["raft,own,3,"+site]; (ms > 112) != (site != "a") {
			t.Errorf("raft, site %s: a free lock takes %v ms", site, ms)
		}
	}
	rate := table(t, "data.csv", 4, 4)
	if a, b := rate["granary,one,16,all"], rate["raft with a queue,one,16,all"]; a > 1 || b < 5 {
		t.Errorf("16 clients take %v locks per second of granary, and %v of raft", a, b)
	}
	gap := table(t, "outages.csv", 3, 5)
	if a, b := gap["granary,a,own"], gap["raft,a,own"]; a > 800 || b < 1500 {
		t.Errorf("without site a nobody takes a lock of granary for %v ms, and of raft for %v ms", a, b)
	}
}

// The committed latencies of a free lock, before and after a zone fails, agree with a short new measurement.
func TestCommittedLatenciesAreCurrent(t *testing.T) {
	testtier.SkipSlow(t)
	p := defaultParams()
	p.seeds, p.window = 1, 2*recoveryTime
	cells := p.failureRuns()[:1]
	if err := measureAll(cells[0]); err != nil {
		t.Fatal(err)
	}
	fresh := filepath.Join(t.TempDir(), "outages.csv")
	if err := os.WriteFile(fresh, outagesCSV(cells), 0o644); err != nil {
		t.Fatal(err)
	}
	const row = "granary,a,own"
	for name, column := range map[string]int{"before_ms": 8, "after_ms": 9} {
		got, want := table(t, fresh, 3, column)[row], table(t, "outages.csv", 3, column)[row]
		if math.Abs(got-want) >= want/10 {
			t.Errorf("%s is %v, but outages.csv has %v; rerun the experiment and update README.md", name, got, want)
		}
	}
}

// table returns a column of a file by the first columns, which are the key.
func table(t *testing.T, name string, key, column int) map[string]float64 {
	t.Helper()
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	rows, err := csv.NewReader(f).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]float64{}
	for _, row := range rows[1:] {
		if all[strings.Join(row[:key], ",")], err = strconv.ParseFloat(row[column], 64); err != nil {
			t.Fatal(err)
		}
	}
	return all
}
