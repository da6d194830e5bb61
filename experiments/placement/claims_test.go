package main

import (
	"slices"
	"testing"
)

// measureExample returns the metrics of one algorithm on the example cluster: those of the initial table, and
// then those after each change.
func measureExample(t *testing.T, name string) metricsSeries {
	t.Helper()
	all := allAlgorithms()
	method := all[slices.IndexFunc(all, func(m algorithm) bool { return m.name == name })]
	c := exampleCluster(1)
	series, err := method.measureChanges(c, exampleChanges(c))
	if err != nil {
		t.Fatal(err)
	}
	return series
}

// The computed table keeps replicas in distinct zones, uses nearly all capacity, and moves no more replicas
// than its loads require.
func TestComputedPlacementIsOptimal(t *testing.T) {
	for i, m := range measureExample(t, "optimum") {
		if m.violations > 0 || m.usablePct() < 99 || m.moves != m.minMoves {
			t.Errorf("event %d: %+v", i, m)
		}
	}
}

func TestPlacementByConsistentHashingIgnoresZones(t *testing.T) {
	if m := measureExample(t, "consistent hashing")[0]; m.violations < 0.5 {
		t.Errorf("%.0f %% of the keys are in too few zones, want most", 100*m.violations)
	}
}

func TestPlacementByZoneAwareRingWastesCapacity(t *testing.T) {
	series := measureExample(t, "try 1")
	if !slices.ContainsFunc(series, func(m tableMetrics) bool { return m.usablePct() < 90 }) {
		t.Errorf("every table uses 90 %% of the capacity: %+v", series)
	}
}

func TestPlacementByMaglevMovesTooMuch(t *testing.T) {
	moves, least := 0, 0
	for _, m := range measureExample(t, "try 2") {
		moves, least = moves+m.moves, least+m.minMoves
	}
	if moves*10 < least*11 {
		t.Errorf("%d moves where %d are needed, want a tenth more at least", moves, least)
	}
}
