package outage

import (
	"math/rand/v2"
	"slices"
	"testing"

	"granary/core/layout"
	"granary/core/rt"
)

// With random links, FailuresWithout equals the worst that any surviving node sees, and FaultTolerance agrees
// with it. Node 6 is a gateway.
func TestLinksAgainstEveryNodesView(t *testing.T) {
	v, random := version(t, 3, "a", "a", "b", "c", "d"), rand.New(rand.NewPCG(1, 2))
	nodes := []rt.NodeID{{1}, {2}, {3}, {4}, {5}, {6}}
	for range 200 {
		var links []IndirectLink
		for i, a := range nodes {
			for _, b := range nodes[:i] {
				if relay := nodes[random.IntN(6)]; random.IntN(2) == 0 && relay != a && relay != b {
					links = append(links, IndirectLink{A: a, B: b, Relays: []rt.NodeID{relay}})
				}
			}
		}
		c := ForLayout(v).WithLinks(links, func(rt.NodeID) layout.ZoneName { return "gateways" })
		losses := c.FaultTolerance().Losses
		for _, lost := range nodes {
			var want, listed FailedRequests
			for _, at := range slices.DeleteFunc(slices.Clone(nodes), func(id rt.NodeID) bool { return id == lost }) {
				want = want.worst(naive(v, func(id rt.NodeID) bool {
					return id != lost && !slices.ContainsFunc(links, func(l IndirectLink) bool {
						return l.Relays[0] == lost && ((l.A == at && l.B == id) || (l.A == id && l.B == at))
					})
				}))
			}
			if i := slices.IndexFunc(losses, func(l LossImpact) bool { return l.Node == lost }); i >= 0 {
				listed = losses[i].Stops
			}
			if got := c.FailuresWithout(func(id rt.NodeID) bool { return id == lost }); got != want || listed != want {
				t.Fatalf("without node %d: %+v, listed as %+v, want %+v; links %v", lost[0], got, listed, want, links)
			}
		}
	}
}
