package campaign

import (
	"slices"
	"testing"

	"granary/sim/fault"
)

// TestCover: a cover has two seeds for a common goal, the only seed of a rare one, and no useless seed.
func TestCover(t *testing.T) {
	common, rare := Rare[0], Rare[1]
	total := NewTotal()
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
	if got, want := total.Cover(), []uint64{1, 3, 5}; !slices.Equal(got, want) {
		t.Errorf("cover %v, want %v", got, want)
	}
}
