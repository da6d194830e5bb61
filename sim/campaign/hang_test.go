package campaign

import (
	"strings"
	"testing"

	"granary/sim/testtier"
)

// The first plans of the topic pass after a round trip through their text, up to one in which a hung disk returns.
func TestHangPlansPass(t *testing.T) {
	testtier.SkipSlow(t)
	t.Parallel()
	for seed := range uint64(10) {
		p, err := ReadPlan([]byte(DrawPlan(seed, Options{Focus: hangTopic}).String()))
		if err != nil {
			t.Fatal(err)
		}
		r := Run(p, Options{})
		if r.Failed() {
			var b strings.Builder
			r.WriteReport(&b)
			t.Fatal(b.String())
		}
		if r.Sometimes["a hung disk returned"] > 0 {
			return
		}
	}
	t.Error("no disk has hung for long enough to go offline")
}
