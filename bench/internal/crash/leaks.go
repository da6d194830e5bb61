package crash

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"granary/bench/internal/harness"
)

const (
	// leakKills is the number of kills used to leave unreferenced data behind.
	leakKills = 30
	// leakWait is the time that nodes get to reclaim the unreferenced data, with requests limited to one
	// minute. Each reference is checked once every six minutes.
	leakWait = 15 * time.Minute
)

// CheckBlockLeaks kills nodes under load and then waits long enough for all unreferenced data to be reclaimed. granary
// check must then find no block that belongs to no object.
func CheckBlockLeaks(ctx context.Context, o Options) error {
	c, l, err := o.startLoadedCluster(ctx, "leaks", "GRANARY_GC_MAX_REQUEST_DURATION=1m")
	if err != nil {
		return err
	}
	defer c.Close()
	r, points := rand.New(rand.NewPCG(o.Seed, 0)), HasFailpoints(c.Nodes[0])
	stop := l.Start(ctx)
	defer stop()
	for range leakKills {
		if _, err := l.KillAndRestart(ctx, l.randomKill(r, points)); err != nil {
			return err
		}
	}
	stop()
	if err := l.Verify(ctx); err != nil {
		return err
	}
	o.Logf("%d kills; waiting %v for the nodes to reclaim unreferenced data", leakKills, leakWait)
	if err := harness.Sleep(ctx, leakWait); err != nil {
		return err
	}
	if err := c.Stop(ctx); err != nil {
		return err
	}
	for _, n := range c.Nodes {
		out, err := n.RunCommand(ctx, "check", "--blocks", "--leaks")
		if err != nil {
			return fmt.Errorf("%s: %w\n%s", n.Name, err, out)
		}
		o.Logf("%s: %s", n.Name, out)
	}
	return nil
}
