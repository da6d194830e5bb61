package campaign

import (
	"slices"
	"testing"

	"granary/sim/fault"
)

// TestCover checks that a cover has two seeds for a common goal, the only seed for a rare goal, and no
// redundant seed.
func TestCover(t *testing.T) {
	common, rare := RareStates[0], RareStates[1]
	total := NewSummary()
	for seed, states := range [][]string{{"not required"}, {common}, {common}, {common, rare}, {common}, {}} {
		r := &Result{Seed: uint64(seed), Plan: &Plan{}, Sometimes: map[string]int{}}
		for _, state := range states {
			r.Sometimes[state]++
		}
		if len(states) == 0 {
			r.Faults = map[fault.Kind]int{fault.LostStore: 1}
		}
		total.Add(r)
	}
	if got, want := total.CoveringSeeds(), []uint64{1, 3, 5}; !slices.Equal(got, want) {
		t.Errorf("cover %v, want %v", got, want)
	}
}
