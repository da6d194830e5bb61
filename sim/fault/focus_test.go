package fault

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/core/rt"
	"granary/netsim"
	"granary/sim/sched"
)

func TestFocusedPlanUsesOnlyItsKindsAndSparesNonVictims(t *testing.T) {
	s := Constraints{
		Topology: netsim.UniformTopology("three", 3, 2, netsim.Path{}, netsim.Path{}),
		Length:   10 * time.Second,
	}
	aimed := 0
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 0))
		victims := s.DrawVictims(r)
		for _, e := range DrawFocusedPlan(r, s, victims, []Kind{OneWay, LostStore, Renumber}) {
			switch {
			case !slices.Contains([]Kind{OneWay, LostStore, Kill}, e.Kind): // there is no NAT to renumber
				t.Errorf("seed %d: unexpected kind in %v", seed, e)
			case e.Kind == LostStore && !slices.Contains(victims, e.On):
				t.Errorf("seed %d: %v hits none of the victims %v", seed, e, victims)
			case e.For < shortestFault || e.At >= s.Length:
				t.Errorf("seed %d: %v is out of bounds", seed, e)
			}
			if e.Aimed {
				aimed++
			}
			if got, err := Parse(e.String()); err != nil || got != e {
				t.Errorf("%v is parsed as %v, %v", e, got, err)
			}
		}
	}
	if aimed == 0 {
		t.Error("no fault is aimed")
	}
}

func TestAimedFaultHitsTheNodeThatReachesARareState(t *testing.T) {
	topology := netsim.UniformTopology("three", 3, 1, netsim.Path{}, netsim.Path{})
	s := sched.New(sched.Options{})
	var got []string
	for _, e := range []Event{{Kind: Kill, On: "a1"}, {Kind: Partition, On: "a"}, {Kind: LostStore, On: "a1"},
		{Kind: Pause, On: "a1"}} {
		e.At, e.Aimed = 1500*time.Millisecond, true
		e.schedule(s, topology, func(e Event) { got = append(got, s.Now().String()+" "+string(e.Kind)+" "+e.On) })
	}
	reach := func(node, state string, at ...time.Duration) {
		env := s.NewEnv(rt.NodeID{}, node)
		for _, second := range at {
			s.After(second*time.Second, func() { env.Sometimes(state, true) })
		}
	}
	reach("b1", "common", 1, 3, 4, 5, 6) // too early at first, and no longer rare from the fourth time on
	reach("client", "not at a node", 2)
	reach("c1", "rare", 7)
	if err := s.Run(time.Minute); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff([]string{"3s kill b1", "4s partition b", "7s lost-store a1"}, got); d != "" {
		t.Errorf("faults (-want +got):\n%s", d)
	}
}
