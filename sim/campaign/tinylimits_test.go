package campaign

import (
	"testing"

	"granary/sim/sched"
	"granary/sim/testtier"
)

// Only swarm testing draws tiny limits by itself, so the fixed seeds keep their plans. The option applies to all plans.
func TestDrawTinyLimits(t *testing.T) {
	const seeds = 12
	count := func(o Options) (n int) {
		for seed := range uint64(seeds) {
			if DrawPlan(seed, o).Config.TinyLimits {
				n++
			}
		}
		return n
	}

	if n := count(Options{Swarm: true}); n == 0 || n == seeds {
		t.Errorf("%d of %d swarm plans have tiny limits, want some", n, seeds)
	}
	for _, o := range []Options{{}, {Mail: true}, {Focus: "erasure"}} {
		if n := count(o); n != 0 {
			t.Errorf("sim%s: %d plans have tiny limits, want none", o.commandFlags(), n)
		}
		o.TinyLimits = true
		if n := count(o); n != seeds {
			t.Errorf("sim%s: %d of %d plans have tiny limits", o.commandFlags(), n, seeds)
		}
	}
}

// A single replica on several storage nodes passes all checks with tiny limits, with and without a gateway.
func TestTinyLimitsWithSingleReplica(t *testing.T) {
	testtier.SkipSlow(t)
	for gateways := range 2 {
		var p *Plan
		for seed := uint64(0); p == nil; seed++ {
			drawn := DrawPlan(seed, Options{Focus: modelTopic, TinyLimits: true})
			if c := &drawn.Config; c.Replicas == 1 && len(c.Gateways) == gateways && len(c.Nodes) == 2+gateways {
				p = drawn
			}
		}

		lowered := 0
		r := Run(p, Options{Log: func(l sched.LogLine) {
			if l.Msg == "tiny limit" {
				lowered++
			}
		}})
		if r.Failed() || lowered == 0 {
			t.Errorf("seed %d with %d lowered limits: %v, %v", p.Seed, lowered, r.Err, r.Violations)
		}
	}
}
