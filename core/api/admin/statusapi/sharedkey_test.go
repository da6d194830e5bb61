package statusapi

import (
	"context"
	"testing"

	"granary/core/api/admin/nodeinfo"
	"granary/core/api/admin/route"
	"granary/core/layout/outage"
	"granary/core/rt"
)

func TestStopCheckDoesNotRelyOnSharedKey(t *testing.T) {
	h := &Handler{ProcessInfo: func(context.Context) nodeinfo.Process { return healthyProcess }}
	c := clusterOf(t, 3, "paris", "lyon", "nice")
	c.Needs = outage.ForLayout(c.Layout)
	c.Nodes[2].KeyShared = true
	for _, n := range c.Nodes {
		if s := h.EvaluateStop(route.Request{}, c, []rt.NodeID{n.ID}); s.OKToStop != n.KeyShared {
			t.Errorf("stopping %s: %+v", n.Member.Name, s)
		}
	}
}
