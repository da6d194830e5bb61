package campaign

import (
	"testing"

	"granary/sim/testtier"
)

// Ledger plans pass, and replay exactly from their text.
func TestLedgerPlansPass(t *testing.T) {
	testtier.SkipSlow(t)
	t.Parallel()
	var r *Result
	for seed := range uint64(testtier.Repetitions(6, 60)) {
		r = RunSeed(seed, Options{Focus: ledgerTopic})
		if r.Failed() || r.Ops == 0 {
			t.Errorf("seed %d, after %d steps: %v %v", seed, r.Ops, r.Err, r.Violations)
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
