package main

import (
	"bytes"
	"encoding/csv"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/netsim"
	"granary/sim/testtier"
)

// reduced returns the parameters of a run of a few seconds.
func reduced() params {
	p := defaultParams()
	p.failAt = 2 * time.Second
	p.recoverAt = 6 * time.Second
	p.duration = 8 * time.Second
	p.seeds = 2
	return p
}

func run(t *testing.T, p params) [][]requestSample {
	t.Helper()
	runs, err := measureAll(p)
	if err != nil {
		t.Fatal(err)
	}
	return runs
}

func TestOutputIsDeterministic(t *testing.T) {
	testtier.SkipSlow(t)
	a, b := run(t, reduced()), run(t, reduced())
	for i := range a {
		if d := cmp.Diff(string(samplesCSV(a[i])), string(samplesCSV(b[i]))); d != "" {
			t.Errorf("two runs of a seed differ:\n%s", d)
		}
	}
	if d := cmp.Diff(string(outagesCSV(a)), string(outagesCSV(b))); d != "" {
		t.Errorf("two summaries differ:\n%s", d)
	}
	if bytes.Equal(samplesCSV(a[0]), samplesCSV(a[1])) {
		t.Error("another seed gives the same table: the seed is not used")
	}
}

// longestLatency runs the workload on one system, and returns the latency of its slowest request.
func longestLatency(t *testing.T, p params, open func(params, netsim.Topology) (*systemUnderTest, error),
) time.Duration {
	t.Helper()
	topology, err := netsim.Preset(p.topology)
	if err != nil {
		t.Fatal(err)
	}
	s, err := open(p, topology)
	if err != nil {
		t.Fatal(err)
	}
	defer s.sched.Stop()
	samples, err := s.runWorkload(p)
	if err != nil || len(samples) == 0 {
		t.Fatalf("%d requests: %v", len(samples), err)
	}
	var longest time.Duration
	for _, r := range samples {
		if !r.answered {
			t.Errorf("%s: the %s at %v failed", s.name, r.operation, r.start)
		}
		longest = max(longest, r.latency)
	}
	return longest
}

// Without a leader, the failure of a zone neither fails nor delays a request in another zone.
func TestZoneFailureDelaysNoRequest(t *testing.T) {
	if d := longestLatency(t, reduced(), openGranary); d > 150*time.Millisecond {
		t.Errorf("a request took %v, want no more than one round trip", d)
	}
}

// The Raft baseline stalls while it has no leader, and never stalls in a run without a failure.
func TestZoneFailureStallsRaft(t *testing.T) {
	p := reduced()
	failing := longestLatency(t, p, openRaftlog)
	p.failAt, p.recoverAt = time.Hour, time.Hour
	if calm := longestLatency(t, p, openRaftlog); failing < time.Second || calm > 300*time.Millisecond {
		t.Errorf("the log took %v with the failure, %v without", failing, calm)
	}
}

func TestOutagesSummary(t *testing.T) {
	of := func(system string, took time.Duration, answered bool) requestSample {
		return requestSample{system: system, latency: took, answered: answered}
	}
	got := outagesCSV([][]requestSample{
		{of("a", 2*time.Second, true), of("a", time.Millisecond, true), of("b", 10*time.Second, false)},
		{of("a", time.Second, true), of("b", 3*time.Millisecond, true)},
	})
	want := outagesHeader + "a,2,1500.000,1000.000,2000.000,1,0\nb,2,5001.500,3.000,10000.000,1,1\n"
	if d := cmp.Diff(want, string(got)); d != "" {
		t.Errorf("outages (-want +got):\n%s", d)
	}
}

// The committed data supports the verdict in README.md.
func TestDataSupportsVerdict(t *testing.T) {
	p := defaultParams()
	rows := read(t, "data.csv", header)
	if want := 2 * 2 * int(p.duration/p.interval); len(rows) != want {
		t.Fatalf("data.csv has %d requests, want %d", len(rows), want)
	}
	for _, row := range rows {
		start, took := number(t, row[2]), number(t, row[3])
		// An election may take a few attempts.
		calm := start < p.failAt.Seconds()-0.3 || start > p.failAt.Seconds()+4
		switch {
		case row[4] != "true":
			t.Errorf("%v: not answered", row)
		case row[0] == "granary" && took > 150, calm && took > 300:
			t.Errorf("%v: too slow", row)
		}
	}
	rows = read(t, "outages.csv", outagesHeader)
	for i, want := range []string{"granary", "raft log"} {
		row := rows[i]
		if row[0] != want || row[1] != strconv.Itoa(p.seeds) || row[6] != "0" {
			t.Errorf("%v: want %d runs of %s without a failure", row, p.seeds, want)
		}
	}
	if granary, log := rows[0], rows[1]; number(t, granary[4]) > 150 || number(t, log[3]) < 1000 {
		t.Errorf("longest latencies %v and %v: want one round, and an election", granary, log)
	}
}

func read(t *testing.T, name, header string) [][]string {
	t.Helper()
	data, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	rows, err := csv.NewReader(bytes.NewReader(data)).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.HasPrefix(data, []byte(header)) {
		t.Fatalf("%s: want the columns %s", name, header)
	}
	return rows[1:]
}

func number(t *testing.T, text string) float64 {
	t.Helper()
	v, err := strconv.ParseFloat(text, 64)
	if err != nil {
		t.Fatal(err)
	}
	return v
}
