package outage

import (
	"math/rand/v2"
	"slices"
	"testing"

	"granary/core/layout"
	"granary/core/rt"
)

// drawIndirectLinks makes about a third of the pairs of nodes depend on one other node as their relay.
func drawIndirectLinks(random *rand.Rand, nodes []rt.NodeID) (links []IndirectLink) {
	for i, a := range nodes {
		for _, b := range nodes[:i] {
			relay := nodes[random.IntN(len(nodes))]
			isIndirect := random.IntN(2) == 0
			if isIndirect && relay != a && relay != b {
				links = append(links, IndirectLink{A: a, B: b, Relays: []rt.NodeID{relay}})
			}
		}
	}
	return links
}

// isRelayBetween reports whether two nodes reach each other only through the given relay.
func isRelayBetween(links []IndirectLink, relay, a, b rt.NodeID) bool {
	return slices.ContainsFunc(links, func(link IndirectLink) bool {
		connects := (link.A == a && link.B == b) || (link.A == b && link.B == a)
		return connects && link.Relays[0] == relay
	})
}

// findWorstView returns the worst failures that any surviving node sees after the loss of one node.
func findWorstView(v *layout.Version, nodes []rt.NodeID, links []IndirectLink, lost rt.NodeID) (worst FailedRequests) {
	for _, survivor := range nodes {
		if survivor == lost {
			continue
		}
		isReachable := func(peer rt.NodeID) bool {
			return peer != lost && !isRelayBetween(links, lost, survivor, peer)
		}
		worst = worst.worst(naive(v, isReachable))
	}
	return worst
}

// With random links, FailuresWithout equals the worst that any surviving node sees, and FaultTolerance agrees
// with it. Node 6 is a gateway.
func TestLinksAgainstEveryNodesView(t *testing.T) {
	v := version(t, 3, "a", "a", "b", "c", "d")
	nodes := []rt.NodeID{{1}, {2}, {3}, {4}, {5}, {6}}
	zoneOfGateway := func(rt.NodeID) layout.ZoneName { return "gateways" }
	random := rand.New(rand.NewPCG(1, 2))

	for range 200 {
		links := drawIndirectLinks(random, nodes)
		cluster := ForLayout(v).WithLinks(links, zoneOfGateway)
		losses := cluster.FaultTolerance().Losses

		for _, lost := range nodes {
			want := findWorstView(v, nodes, links, lost)
			got := cluster.FailuresWithout(func(id rt.NodeID) bool { return id == lost })
			if got != want {
				t.Fatalf("FailuresWithout node %d: got %+v, want %+v; links %v", lost[0], got, want, links)
			}

			// A loss that is not listed must stop no request.
			var listed FailedRequests
			i := slices.IndexFunc(losses, func(loss LossImpact) bool { return loss.Node == lost })
			if i >= 0 {
				listed = losses[i].Stops
			}
			if listed != want {
				t.Fatalf("FaultTolerance for node %d: got %+v, want %+v; links %v", lost[0], listed, want, links)
			}
		}
	}
}
