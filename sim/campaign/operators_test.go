package campaign

import (
	"slices"
	"testing"

	"granary/sim/fault"
)

// Plans with operator steps can be read back from their text, together use every step, and destroy data on at most one
// node, which must have another replica.
func TestOperatorPlans(t *testing.T) {
	drawn := map[fault.Kind]bool{}
	for seed := range uint64(40) {
		p := DrawPlan(seed, Options{Focus: modelTopic})
		read, err := ReadPlan([]byte(p.String()))
		if err != nil || !slices.Equal(read.Faults, p.Faults) || read.Config.Operators != p.Config.Operators {
			t.Fatalf("seed %d is read back as %v: %v", seed, read, err)
		}

		damaged := map[string]bool{}
		for _, e := range p.Faults {
			drawn[e.Kind] = true
			isCheckedInRun := e.Kind == fault.RestoreSnapshot && p.Config.Replicas == 1
			if e.Kind.Destructive() && !isCheckedInRun {
				damaged[e.On] = true
			}
			if e.For == 0 {
				t.Errorf("seed %d: %v", seed, e)
			}
		}
		if len(damaged) > min(1, p.Config.Replicas-1) {
			t.Errorf("seed %d destroys data on %v, with %d replicas", seed, damaged, p.Config.Replicas)
		}
	}
	for _, step := range fault.OperatorSteps() {
		if !drawn[step.Kind] {
			t.Errorf("no plan has the step %s", step.Kind)
		}
	}
}
