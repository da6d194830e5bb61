package crash

import (
	"math/rand/v2"
	"testing"
	"time"

	"granary/bench/internal/proctest"
)

const (
	// leakKills is the number of kills used to leave unreferenced data behind.
	leakKills = 30
	// leakWait is the time that nodes get to reclaim the unreferenced data, with requests limited to one
	// minute. Each reference is checked once every six minutes.
	leakWait = 15 * time.Minute
)

// TestLeaks kills nodes under load and then waits long enough for all unreferenced data to be reclaimed. granary check
// must then find no block that belongs to no object.
func TestLeaks(test *testing.T) {
	t := proctest.Start(test)
	l := startLoad(t, "GRANARY_GC_MAX_REQUEST_DURATION=1m")
	ctx, c := t.Context(), l.cluster
	r, points := rand.New(rand.NewPCG(t.Seed, 0)), HasFailpoints(c.Nodes[0])
	stop := l.Start(ctx)
	defer stop()
	for range leakKills {
		t.Get(l.KillAndRestart(ctx, l.randomKill(r, points)))
	}
	stop()
	t.Must(l.Verify(ctx))

	t.Logf("%d kills; waiting %v for the nodes to reclaim unreferenced data", leakKills, leakWait)
	t.Sleep(leakWait)
	t.Must(c.Stop(ctx))
	for _, n := range c.Nodes {
		t.Logf("%s: %s", n.Name, t.Command(n, "check", "--blocks", "--leaks"))
	}
}
