package admin

import (
	"strings"
	"testing"

	"granary/core/service/health"
)

// TestSummarizeHealth checks that each fault changes the state on its own, and that risks without a fault do not.
func TestSummarizeHealth(t *testing.T) {
	warn := func(kind string) func(*Status) {
		return func(s *Status) { s.Warnings = health.Warnings{{Kind: kind}} }
	}
	for _, c := range []struct {
		change func(*Status)
		want   string
	}{
		{func(*Status) {}, "healthy: "},
		{warn("single-replica"), "healthy: "},
		{func(s *Status) { s.Nodes[2].Connected = false }, "healthy: "},
		{func(s *Status) { s.Nodes[0].Connected = false }, "degraded: node a is offline"},
		{func(s *Status) { s.Nodes[0].Connected, s.Nodes[1].Connected = false, false },
			"degraded: nodes a and b are offline"},
		{func(s *Status) { s.Nodes[0].Connected, s.Nodes[0].Lost = false, true }, "degraded: node a is marked lost"},
		{func(s *Status) { s.Nodes[1].Disks = "failed" }, "degraded: node b has a full or failed disk"},
		{func(s *Status) { s.Integrity.Degraded = 3 }, "degraded: 3 of 256 partitions lack a replica"},
		{warn("blocks-unavailable"), "degraded: some objects have blocks that are on no reachable node"},
		{warn("objects-unreadable"), "degraded: a verification found unreadable objects"},
		{warn("metadata-damaged"), "degraded: the metadata of this node is damaged"},
		{func(s *Status) { s.FaultTolerance.Stopped = true }, "offline: requests are failing"},
		{func(s *Status) { *s = Status{} }, "offline: this node does not serve S3"},
		{func(s *Status) { s.FaultTolerance.Survives, s.Ready = "", false },
			"starting: this node is still connecting to its peers"},
	} {
		s := Status{Ready: true, FaultTolerance: &FaultTolerance{Survives: "nothing"},
			Integrity: &Integrity{Partitions: 256}, Nodes: []Node{{Name: "a", Partitions: 1, Connected: true},
				{Name: "b", Partitions: 1, Connected: true}, {Name: "gateway", Connected: true}}}
		c.change(&s)
		if h := summarizeHealth(s); h.State+": "+strings.Join(h.Reasons, "; ") != c.want {
			t.Errorf("%+v, want %s", h, c.want)
		}
	}
}
