package crash

import (
	"testing"
	"time"

	"granary/bench/internal/proctest"
)

// TestFrozen freezes each node of a cluster in turn. All operations through the other nodes must succeed without
// waiting for a timeout.
func TestFrozen(test *testing.T) {
	// latencyMax is half the latency of a request that waits for the frozen node.
	const freezeDuration, latencyMax = 6 * time.Second, 5 * time.Second
	t := proctest.Start(test)
	l := startLoad(t)
	stop := l.Start(t.Context())
	defer stop()
	for i, n := range l.cluster.Nodes {
		before, meanwhile, err := l.FreezeNode(t.Context(), i, freezeDuration)
		t.Must(err)
		t.Logf("%s is frozen for %v: before, %v; meanwhile, %v", n.Name, freezeDuration, before, meanwhile)
		if meanwhile.Max > latencyMax {
			t.Errorf("an operation through another node took %v, want at most %v", meanwhile.Max, latencyMax)
		}
	}
	stop()
	verifyAndStop(t, l)
}
