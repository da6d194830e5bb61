package main

import (
	"math"
	"testing"

	"granary/core/lib/golden"
)

// TestChainMatchesRAID5Formula compares the Markov chain with the textbook formula for one parity disk.
func TestChainMatchesRAID5Formula(t *testing.T) {
	s, r := scheme{"2+1", 3, 1, 2, 3}, assumedRates(50)
	r.zone, r.unreadableAt = 0, 0
	got, err := s.annualLoss(r)
	want := 3 * r.disk * 2 * r.disk * (r.replacement + s.rebuildYears(r, 0, 1))
	if err != nil || math.Abs(got/want-1) > 0.03 {
		t.Errorf("annual loss %g (%v), want about %g", got, err, want)
	}
}

func TestPublishedTablesAreCurrent(t *testing.T) {
	for file, compute := range map[string]func() (string, error){
		"capacity.csv": capacityCSV, "durability.csv": durabilityCSV,
	} {
		text, err := compute()
		if err != nil {
			t.Fatal(err)
		}
		golden.Check(t, file, text)
	}
}
