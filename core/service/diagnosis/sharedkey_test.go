package diagnosis

import (
	"testing"

	"granary/core/layout/outage"
	"granary/core/rt"
)

func TestStopCheckDoesNotRelyOnSharedKey(t *testing.T) {
	c := clusterOf(t, 3, "paris", "lyon", "nice")
	c.Needs = outage.ForLayout(c.Layout)
	c.Nodes[2].KeyShared = true
	for _, n := range c.Nodes {
		if s := EvaluateStop(healthyProcess, c, []rt.NodeID{n.ID}); s.OKToStop != n.KeyShared {
			t.Errorf("stopping %s: %+v", n.Member.Name, s)
		}
	}
}
