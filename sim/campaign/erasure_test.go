package campaign

import (
	"strings"
	"testing"

	"granary/sim/fault"
	"granary/sim/testtier"
	"granary/sim/world"
)

func TestErasurePlansDrawEveryCodeAndFault(t *testing.T) {
	drawn := map[string]bool{}
	for seed := range uint64(300) {
		p := DrawPlan(seed, Options{Focus: "erasure"})
		drawn[p.Config.Erasure.Code] = true
		for _, change := range p.Config.Erasure.Changes {
			drawn["change to "+change.Code] = true
		}
		drawn[string(p.Config.Erasure.Replacement.How)] = true
		for _, e := range p.Faults {
			drawn[string(e.Kind)] = true
		}
	}
	want := []string{"2+1", "2+2", "3+1", "3+2", noCode, "change to 2+1", "change to 3+1", "change to " + noCode,
		string(world.Unassign), string(world.RemoveNow), string(world.AcceptLoss)}
	for _, f := range fault.Kinds() {
		want = append(want, string(f.Kind))
	}
	for _, name := range want {
		if !drawn[name] {
			t.Errorf("no plan has %s", name)
		}
	}
}

// A plan with a code passes after a round trip through its text, and ends with blocks stored as fragments.
func TestErasurePlanPasses(t *testing.T) {
	testtier.SkipSlow(t)
	t.Parallel()
	for seed := uint64(0); ; seed++ {
		drawn := DrawPlan(seed, Options{Focus: "erasure"})
		if c := drawn.Config; len(c.Nodes) > 3 || c.SafetyOnly || len(c.Homes) > 0 || len(c.Erasure.Changes) > 0 ||
			c.Disaster.isEnabled() {
			continue
		}
		p, err := ReadPlan([]byte(drawn.String()))
		if err != nil || !p.Config.equal(&drawn.Config) || len(p.Archive) != len(drawn.Archive) {
			t.Fatalf("seed %d does not survive as text: %v", seed, err)
		}
		r := Run(p, Options{})
		if r.Failed() || r.Sometimes["coded blocks were read without a failure domain"] == 0 {
			var b strings.Builder
			r.WriteReport(&b)
			t.Fatalf("rare states: %v\n%s", r.Sometimes, b.String())
		}
		return
	}
}
