package scenario

import (
	"slices"
	"strings"
	"testing"

	"granary/sim/check"
	"granary/sim/internal/enumerate"
	"granary/sim/testtier"
)

// A case places its fault at each message of its target, in scenarios that can be replayed from one line. To save time,
// only one in 50 of them is run.
func TestGeneratedCases(t *testing.T) {
	testtier.SkipSlow(t)
	search := searchGenerated(3)
	for n, left := 0, testtier.Repetitions(2, 20); left > 0; n++ {
		if n == search.Size {
			t.Fatal("too few cases place a fault")
		}
		placed := 0
		result := search.Case(n, func(s enumerate.Scenario) enumerate.Result {
			if slices.ContainsFunc(s.Steps, enumerate.Step.IsPlaced) {
				if placed++; placed%50 != 1 {
					return enumerate.Result{}
				}
			}
			return play(t, Options{}, strings.ReplaceAll(s.String(), "\n", "; "))
		})
		if result.Failed() {
			t.Errorf("%v\nviolations %v, error %v", result.Scenario, result.Violations, result.Err)
			t.Log(check.SavePictures(result.Violations...))
		}
		if placed > 0 { // a node reads a bucket's settings without any message
			left--
		}
	}
}
