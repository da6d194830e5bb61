package e2e

import (
	"testing"
	"time"

	"granary/bench/internal/proctest"
)

// TestSecondLoss checks that a reset in a node's past does not turn the loss of another node into an outage. It is idle
// for two minutes, during which the migration waits for the node that is switched off.
func TestSecondLoss(test *testing.T) {
	t := proctest.StartParallel(test)
	ctx := t.Context()
	c := startPopulatedCluster(t, t.Options())
	intact := c.Nodes[0]
	failing := c.Nodes[1]
	straggler := c.Nodes[2]
	awaitRecovery := func() {
		awaitOutput(t, intact, "loss of: any zone", "status")
		t.Must(c.WaitReady(ctx))
	}

	t.Log("the third node is reset and rebuilt")
	c.writeAndVerify()
	t.Must(c.WipeAndRejoin(ctx, straggler))
	awaitRecovery()

	t.Log("it is switched off, and a layout change ends without it")
	t.Must(straggler.Stop(ctx))
	changeCapacity(t, intact)
	t.Eventually(6*time.Minute, func() error { return intact.CheckLayoutStable(ctx) })
	c.writeAndVerify()

	t.Log("the second loses its disk, the third returns, and both catch up without a merge")
	t.Must(failing.Kill(ctx))
	t.Must(straggler.Start())
	t.Must(c.WipeAndRejoin(ctx, failing))
	awaitRecovery()

	t.Log("the first is killed, and all objects remain readable")
	t.Must(intact.Kill(ctx))
	c.writeAndVerify()
}
