package campaign

import (
	"slices"
	"strings"
	"testing"

	"granary/sim/testtier"
)

// Every kind of campaign draws valid plans. The fixed seeds are too few to combine each shape of cluster with each
// ending, and drawing a plan costs a thousandth of running it.
func TestEveryCampaignDrawsValidPlans(t *testing.T) {
	testtier.SkipSlow(t)
	t.Parallel()
	campaigns := []Options{{}, {Swarm: true}, {Mail: true}, {Replicas: 2}, {Replicas: 4}}
	for _, name := range Topics() {
		campaigns = append(campaigns, Options{Focus: name})
	}

	for _, o := range campaigns {
		for seed := range uint64(200) {
			o.Disaster = seed%2 == 0
			p := DrawPlan(seed, o)
			if _, err := p.worldOptions(o); err != nil {
				t.Fatalf("-seed %d%s: %v", seed, p.Flags, err)
			}
			c := &p.Config
			if len(c.Disaster.Lost) >= len(c.Nodes) || len(c.Nodes)-len(c.Gateways) < c.Replicas {
				t.Fatalf("-seed %d%s has too few nodes: %+v", seed, p.Flags, c)
			}
			for _, name := range slices.Concat(c.Gateways, c.Victims, c.Disaster.Lost) {
				if !slices.Contains(c.Nodes, name) {
					t.Fatalf("-seed %d%s names %s, which is not one of %v", seed, p.Flags, name, c.Nodes)
				}
			}
		}
	}
}

// A cluster with one replica is rebuilt after a disaster, and is not expected to become redundant.
func TestDisasterWithOneReplica(t *testing.T) {
	testtier.SkipSlow(t)
	t.Parallel()
	for seed := range uint64(1000) {
		p := DrawPlan(seed, Options{Focus: hangTopic, Disaster: true})
		if c := &p.Config; c.Replicas != 1 || len(c.Nodes) != 2 || len(c.Gateways) > 0 || c.Disaster.Wiped != "" {
			continue
		}
		r := Run(p, Options{})
		if r.Failed() || r.Sometimes["a cluster was rebuilt from one node"] == 0 {
			var b strings.Builder
			r.WriteReport(&b)
			t.Fatal(b.String())
		}
		return
	}
	t.Error("no plan has one replica on two storage nodes")
}
