package campaign

import (
	"strings"
	"testing"
	"time"

	"granary/sim/fault"
	"granary/sim/testtier"
)

func TestAThirdOfThePlansAreHomes(t *testing.T) {
	total, natFaults := NewSummary(), 0
	for seed := range uint64(600) {
		p := DrawPlan(seed, Options{Ops: 1})
		total.Add(&Result{Seed: seed, Plan: p})
		topology, err := p.Config.buildTopology()
		if err != nil || topology.Zones[0].NAT {
			t.Fatalf("seed %d: zones %v, %v", seed, topology.Zones, err)
		}
		for _, e := range p.Faults {
			if e.Kind == fault.NATTimeout || e.Kind == fault.Renumber {
				if natFaults++; !topology.ZoneOf(e.On + "1").NAT {
					t.Errorf("seed %d: %v hits a zone without NAT", seed, e)
				}
			}
		}
	}
	if total.Homes < 170 || total.Homes > 230 || total.NAT < total.Homes/2 || total.Calm < 15 || natFaults == 0 {
		t.Errorf("%d faults of a NAT in %v", natFaults, total)
	}
}

// calmHomes are the options of a quick run that checks for duplicate blocks and false alarms.
func calmHomes() Options {
	return Options{Homes: true, NoFaults: true, Ops: 120, Span: 15 * time.Second}
}

func TestCalmHomesSendEachBlockOnce(t *testing.T) {
	testtier.SkipSlow(t)
	t.Parallel()
	for seed := range uint64(8) {
		r := RunSeed(seed, calmHomes())
		if r.Failed() {
			var b strings.Builder
			r.WriteReport(&b)
			t.Fatal(b.String())
		}
		if r.Sometimes["a reference overtook its block without faults"] > 0 {
			return
		}
	}
	t.Error("no replica learned of a block before it arrived")
}
