package main

import (
	"math"
	"testing"
	"time"

	"granary/core/lib/golden"
	"granary/netsim"
	"granary/sim/testtier"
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
		"capacity.csv":   capacityCSV,
		"durability.csv": durabilityCSV,
	} {
		text, err := compute()
		if err != nil {
			t.Fatal(err)
		}
		golden.Check(t, file, text)
	}
}

// TestFullUplinkDoesNotCauseFallback checks that an upload over a saturated uplink still sends fragments.
func TestFullUplinkDoesNotCauseFallback(t *testing.T) {
	testtier.SkipSlow(t)
	r, err := measureTransfers(1, netsim.HomeTopology(1, 5*mbit, 5*mbit, 5*mbit), "STANDARD_IA", 8<<20)
	if err != nil {
		t.Fatal(err)
	}
	if r.disk > 1.55 || r.putAllLinks > 1.25 {
		t.Errorf("the upload stored %.2f and sent %.2f times its size, want about 1.5 and 1", r.disk, r.putAllLinks)
	}
}

// TestFirstFragmentHasItsUplink checks that read-ahead does not delay the first block of a coded download. Its
// fragment alone takes 210 ms at 20 Mbit/s.
func TestFirstFragmentHasItsUplink(t *testing.T) {
	testtier.SkipSlow(t)
	r, err := measureTransfers(1, netsim.HomeTopology(1, 20*mbit, 20*mbit, 20*mbit), "STANDARD_IA", 8<<20)
	if err != nil {
		t.Fatal(err)
	}
	if r.get.First > 350*time.Millisecond {
		t.Errorf("the first byte took %v", r.get.First)
	}
}
