package campaign

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"granary/sim/fault"
	"granary/sim/testtier"
)

// Swarm testing leaves nothing out for good: some seed draws each kind of fault, and some are broad.
func TestSwarmDrawsEveryFaultKind(t *testing.T) {
	drawn := map[fault.Kind]bool{}
	broad := 0
	atHome := 0
	const count = 600
	for seed := range uint64(count) {
		p := DrawPlan(seed, Options{Swarm: true})
		if len(p.Config.Homes) > 0 {
			atHome++
		}
		if !p.Config.Focused {
			broad++
			continue
		}
		for _, e := range p.Faults {
			drawn[e.Kind] = true
		}
	}
	for _, f := range fault.Kinds() {
		if !drawn[f.Kind] {
			t.Errorf("no focused plan has the fault %s", f.Kind)
		}
	}
	if broad == 0 || broad > count/8 || atHome < count/4 {
		t.Errorf("of %d plans, %d are broad and %d are on home connections", count, broad, atHome)
	}
}

// A focused plan passes, and replays identically from its text, with or without the checks of liveness.
func TestFocusedPlansReplay(t *testing.T) {
	testtier.SkipSlow(t)
	t.Parallel()
	pending := map[bool]bool{true: true, false: true} // by Config.SafetyOnly
	for seed := uint64(0); len(pending) > 0; seed++ {
		p := DrawPlan(seed, Options{Swarm: true})
		if !p.Config.Focused || len(p.Config.Nodes) > 3 || !pending[p.Config.SafetyOnly] {
			continue
		}
		delete(pending, p.Config.SafetyOnly)
		r := Run(p, Options{})
		if r.Failed() || r.Ops == 0 {
			var b strings.Builder
			r.WriteReport(&b)
			t.Fatalf("%d operations\n%s", r.Ops, b.String())
		}
		var text strings.Builder
		if err := p.Write(&text); err != nil {
			t.Fatal(err)
		}
		q, err := ReadPlan([]byte(text.String()))
		if err != nil {
			t.Fatal(err)
		}
		if d := cmp.Diff(r.Hash, Run(q, Options{}).Hash); d != "" {
			t.Errorf("seed %d: the replay has another hash: %s", seed, d)
		}
	}
}
