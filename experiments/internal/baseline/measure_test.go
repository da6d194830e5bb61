package baseline

import (
	"bytes"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/bench/s3lat"
	"granary/netsim"
)

func measure(t *testing.T, seed uint64, preset string) []s3lat.Row {
	t.Helper()
	topology, err := netsim.Preset(preset)
	if err != nil {
		t.Fatal(err)
	}
	plan := s3lat.Plan{Count: 10, WarmUp: 2, Size: 256, Operations: s3lat.BaseOperations}
	rows, err := Measure(seed, topology, Systems(), []s3lat.Plan{plan})
	if err != nil {
		t.Fatal(err)
	}
	return rows
}

// Without jitter, the latency of a request equals the round trips that its design requires.
func TestLatencyMatchesRoundTrips(t *testing.T) {
	want := map[string][]int{ // ListBuckets, ListObjects, GetObject, PutObject, RemoveObject
		"Raft ReadIndex, leader's zone": {1, 1, 1, 1, 1},
		"Raft ReadIndex, another zone":  {2, 2, 2, 2, 2},
		"Raft lease, leader's zone":     {0, 0, 0, 1, 1},
		"Raft lease, another zone":      {1, 1, 1, 2, 2},
		"lockstore":                     {1, 1, 2, 2, 2},
		"fourround":                     {1, 1, 1, 4, 2},
	}
	order := []s3lat.Operation{s3lat.ListBuckets, s3lat.ListObjects, s3lat.GetObject, s3lat.PutObject,
		s3lat.RemoveObject}
	got := map[string][]int{}
	rows := measure(t, 1, "3dc-100ms-flat")
	for _, op := range order {
		for _, r := range rows {
			if r.Operation == op && r.Count == 10 {
				rounds := r.Mean.Round(time.Millisecond) / (100 * time.Millisecond)
				got[r.System] = append(got[r.System], int(rounds))
			}
		}
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("rounds (-want +got):\n%s", d)
	}
}

func TestMeasureIsDeterministic(t *testing.T) {
	var files [3]bytes.Buffer
	for i, seed := range []uint64{1, 1, 2} {
		if err := s3lat.WriteCSV(&files[i], measure(t, seed, "3dc-100ms")); err != nil {
			t.Fatal(err)
		}
	}
	if d := cmp.Diff(files[0].String(), files[1].String()); d != "" {
		t.Errorf("two runs of a seed differ:\n%s", d)
	}
	if files[0].String() == files[2].String() {
		t.Error("another seed gives the same rows")
	}
}

// The leader is in the first zone even if its election takes longer than the other members' timeouts.
func TestLeaderZoneOnSlowNetwork(t *testing.T) {
	topology := netsim.UniformTopology("slow", 7, 1,
		netsim.Path{Delay: 250 * time.Millisecond, Jitter: 50 * time.Millisecond}, netsim.Path{})
	plan := s3lat.Plan{Count: 3, WarmUp: 1, Size: 256, Operations: []s3lat.Operation{s3lat.PutObject}}
	rows, err := Measure(1, topology, RaftSystems(), []s3lat.Plan{plan})
	if err != nil {
		t.Fatal(err)
	}
	if near, far := rows[0].RoundTrips(), rows[1].RoundTrips(); near > 1.5 || far < 1.5 {
		t.Errorf("a PUT takes %.1f round trips in the first zone and %.1f in the second, want 1 and 2", near, far)
	}
}
