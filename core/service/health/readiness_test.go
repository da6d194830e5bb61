package health

import (
	"math/rand/v2"
	"testing"
	"time"

	"granary/core/rt"
)

// However their deficits change, and however outdated their answers are, the nodes never all yield at once.
func TestSomeNodeNeverYields(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var nodes [3]quorumComparison
	mostYielding := 0
	for now := time.Duration(0); now < time.Hour; now += 100 * time.Millisecond {
		node, peer := &nodes[r.IntN(len(nodes))], r.IntN(len(nodes))
		if r.IntN(40) == 0 {
			node.setDeficit(r.IntN(5), now)
		} else {
			response := quorumsResponse{IsServing: true, Deficit: nodes[peer].deficit}
			node.recordAnswer(rt.NodeID{byte(peer)}, quorumsAnswer{response, now})
		}

		yielding := 0
		for _, n := range nodes {
			if n.yieldsTo(rt.NodeID{0}, now) || n.yieldsTo(rt.NodeID{1}, now) || n.yieldsTo(rt.NodeID{2}, now) {
				yielding++
			}
		}
		mostYielding = max(mostYielding, yielding)
	}
	if mostYielding != len(nodes)-1 {
		t.Errorf("up to %d of %d nodes have yielded at once", mostYielding, len(nodes))
	}
}
