package main

import (
	"bytes"
	"testing"

	"granary/sim/testtier"
)

// Each study produces identical output on every run.
func TestOutputIsDeterministic(t *testing.T) {
	testtier.SkipSlow(t)
	small := []scenario{randomScenario(8, 4)}
	fewNodes, fewChanges := []partitionSetting{{9, 3, true}}, []driftSetting{{8, 4, 6}}
	for name, run := range map[string]func(seeds int) ([]byte, error){
		"events":     func(seeds int) ([]byte, error) { return measureEvents(small, allAlgorithms(), seeds) },
		"frontier":   func(seeds int) ([]byte, error) { return measureToleranceTradeoff(small, seeds) },
		"partitions": func(seeds int) ([]byte, error) { return measurePartitions(fewNodes, 8, seeds) },
		"drift":      func(seeds int) ([]byte, error) { return measureDrift(fewChanges, seeds) },
	} {
		var runs [2][]byte
		for i := range runs {
			var err error
			if runs[i], err = run(2); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
		if !bytes.Equal(runs[0], runs[1]) {
			t.Errorf("%s: two runs differ:\n%s\n%s", name, runs[0], runs[1])
		}
	}
}

func TestSummary(t *testing.T) {
	var s runningStats
	for _, x := range []float64{2, -1, 5} {
		s.add(x)
	}
	if got := s.formatCSV(); got != "2.00,-1.00,5.00" {
		t.Errorf("summary %q", got)
	}
	for _, c := range []struct {
		moves, needed int
		want          string
	}{
		{moves: 0, needed: 0, want: "1.00"},
		{moves: 3, needed: 0, want: ""},
		{moves: 3, needed: 2, want: "1.50"},
	} {
		if got := formatRatio(c.moves, c.needed); got != c.want {
			t.Errorf("ratio(%d, %d) = %q, want %q", c.moves, c.needed, got, c.want)
		}
	}
}

// Over many changes, a cluster keeps roughly its size and enough zones.
func TestDriftKeepsClusterSize(t *testing.T) {
	d := driftSetting{20, 5, 30}
	for seed := range uint64(defaultSeeds) {
		r := source(seed)
		c := randomCluster(r, seed, d.nodes, d.zones)
		for range 200 {
			c = d.applyRandomChange(r, c)
			if n := len(c.nodes); n < 15 || n > 25 {
				t.Fatalf("seed %d: %d nodes", seed, n)
			}
			if _, err := capacityBound(c); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
	}
}
