package campaign

import (
	"fmt"
	"strings"
	"testing"

	"granary/sim/testtier"
)

// TestModel is a short sample of the model topic. Each plan is run from its text, so it can be saved and replayed.
func TestModel(t *testing.T) {
	// An undecided search checks nothing, so these are seeds in which none exceeds its budget. About one plan in seven
	// has such a search, and a budget 20 times as large does not always decide it.
	seeds := []uint64{4, 27, 6, 7, 8, 9, 10, 11, 12, 13, 15, 17, 18, 19, 20, 22, 23, 24, 25, 29}
	for i, seed := range seeds[:testtier.Repetitions(4, len(seeds))] {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			if i > 1 {
				testtier.SkipSlow(t)
			}
			t.Parallel()
			p, err := ReadPlan([]byte(DrawPlan(seed, Options{Focus: modelTopic, NoFaults: i == 3}).String()))
			if err != nil {
				t.Fatal(err)
			}
			r := Run(p, Options{})
			if r.Failed() {
				var b strings.Builder
				r.WriteReport(&b)
				t.Error(b.String())
			}
			if r.Ops < 100 || r.Unknown > 0 {
				t.Errorf("%d operations and %d undecided searches, want at least 100 and none", r.Ops, r.Unknown)
			}
		})
	}
}
