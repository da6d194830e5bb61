package fault

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/netsim"
)

func TestFormatAndParse(t *testing.T) {
	topology := netsim.UniformTopology("three", 3, 2, netsim.Path{}, netsim.Path{})
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 0))
		s := Constraints{Topology: topology, Length: time.Minute, Permanent: seed%2 == 0}
		for _, e := range DrawPlan(r, s, s.DrawVictims(r)) {
			got, err := Parse(e.String())
			if err != nil {
				t.Fatal(err)
			}
			if d := cmp.Diff(e, got); d != "" {
				t.Errorf("%v: %s", e, d)
			}
		}
	}
	for line, want := range map[string]string{
		"":                           "want AFTER [aimed] KIND ON",
		"0s crash a1":                "want AFTER [aimed] KIND ON",
		"soon crash a1 for 1s":       "not a non-negative duration",
		"0s smash a1 for 1s":         `there is no kind "smash"`,
		"0s crash a>b for 1s":        "not what a crash hits",
		"0s one-way a for 1s":        "not what a one-way hits",
		"0s crash a1 for ever":       "not a positive duration",
		"0s crash a1 3 for 1s":       "1 amounts",
		"0s slow-disk a1 for 1s":     "0 amounts",
		"0s slow-disk a1 x for 1s":   `"x" is no amount`,
		"0s latency a>b fast for 1s": `"fast" is no amount`,
	} {
		if _, err := Parse(line); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", line, err, want)
		}
	}
}

// TestDrawnWithinBounds checks that destructive faults affect only victims, that plans without syncs have no
// power cuts, and that every kind is generated except the opt-in kinds.
func TestDrawnWithinBounds(t *testing.T) {
	seen, someDrained := map[Kind]int{}, false
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 1))
		s := Constraints{
			Topology:  netsim.UniformTopology("some", 1+int(seed%3), 3, netsim.Path{}, netsim.Path{}),
			Length:    time.Minute,
			NoSync:    seed%4 == 0,
			Permanent: seed%2 == 0,
		}
		s.Topology.Zones[len(s.Topology.Zones)-1].NAT = seed%5 == 0
		victims := s.DrawVictims(r)
		if want := 1; len(victims) != want && s.zoneOf(victims[0]) != s.zoneOf(victims[len(victims)-1]) {
			t.Fatalf("victims %v", victims)
		}
		drained := map[string]bool{}
		for _, e := range DrawPlan(r, s, victims) {
			f, _ := e.Kind.lookupInfo()
			seen[e.Kind]++
			if e.Kind == LayoutChange && e.Amount == 0 {
				drained[e.On] = true
			}
			if f.Destructive && !slices.Contains(victims, e.On) {
				t.Errorf("seed %d: %v hits no victim of %v", seed, e, victims)
			}
			if f.CutsPower && s.NoSync {
				t.Errorf("seed %d: %v", seed, e)
			}
			mine := s.zoneOf(victims[0])
			if e.For == 0 && !slices.Contains(victims, e.On) && e.On != mine && e.To != mine {
				t.Errorf("seed %d: %v for good", seed, e)
			}
		}
		zones, left := map[string]bool{}, 0
		for _, n := range s.Topology.Nodes {
			if !drained[n.Name] {
				zones[n.Zone] = true
				left++
			}
		}
		if len(zones) < len(s.Topology.Zones) || left < 3 {
			t.Errorf("seed %d: %v may all be drained at a time", seed, drained)
		}
		someDrained = someDrained || len(drained) > 0
	}
	if !someDrained {
		t.Error("no node is ever drained")
	}
	for _, f := range Kinds() {
		if seen[f.Kind] == 0 {
			t.Errorf("%s was never drawn", f.Kind)
		}
	}
}
