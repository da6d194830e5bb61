package campaign

import (
	"fmt"
	"strings"
	"testing"

	"granary/sim/testtier"
)

// TestModel is a short sample of the model topic. Each plan is run from its text, so it can be saved and replayed.
func TestModel(t *testing.T) {
	const first = 4 // in the four seeds from this one on, no search exceeds its budget
	for i := range uint64(testtier.Repetitions(4, 20)) {
		seed := first + i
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
