package campaign

import (
	"testing"

	"granary/sim/testtier"
)

// Household plans pass, and replay exactly from their text.
func TestHouseholdPlansPass(t *testing.T) {
	testtier.SkipSlow(t)
	t.Parallel()
	var r *Result
	for seed := range uint64(testtier.Repetitions(2, 20)) {
		if r = RunSeed(seed, Options{Focus: "household"}); r.Failed() || r.Ops == 0 {
			t.Errorf("seed %d, after %d operations: %v %v", seed, r.Ops, r.Err, r.Violations)
		}
	}

	p, err := ReadPlan([]byte(r.Plan.String()))
	if err != nil {
		t.Fatal(err)
	}
	if again := Run(p, Options{}); again.Hash != r.Hash {
		t.Errorf("the replay of seed %d has the hash %x, want %x", r.Seed, again.Hash, r.Hash)
	}
}

func TestSessionPlansPass(t *testing.T) {
	testtier.SkipSlow(t)
	t.Parallel()
	for seed := range uint64(testtier.Repetitions(2, 20)) {
		if r := RunSeed(seed, Options{Focus: "sessions"}); r.Failed() || r.Ops == 0 {
			t.Errorf("seed %d, after %d operations: %v %v", seed, r.Ops, r.Err, r.Violations)
		}
	}
}
