package campaign

import (
	"strings"
	"testing"

	"granary/sim/fault"
	"granary/sim/testtier"
)

// migrationOptions returns the options of simulations in which layouts change and stores are lost, under all other
// faults.
func migrationOptions(resting bool) Options {
	return Options{Always: []fault.Kind{fault.LayoutChange, fault.LostStore}, PauseAntiEntropy: resting}
}

// TestLayoutChanges: no checker finds a violation while layouts change and stores are lost, with anti-entropy
// and without, and every change completes.
func TestLayoutChanges(t *testing.T) {
	testtier.SkipSlow(t)
	t.Parallel()
	seeds := testtier.Repetitions(2, 6)
	total := NewSummary()
	for seed := range uint64(seeds) {
		r := RunSeed(seed, migrationOptions(seed%2 == 0))
		total.Add(r)
		if r.Failed() {
			var b strings.Builder
			r.WriteReport(&b)
			t.Error(b.String())
		}
	}
	t.Log(total)
	for _, kind := range migrationOptions(false).Always {
		if total.Faults[kind] < seeds {
			t.Errorf("%d of kind %s in %d seeds", total.Faults[kind], kind, seeds)
		}
	}
}
