package e2e

import (
	"testing"

	"granary/bench/internal/proctest"
)

// TestGrow expands a --dev node into a cluster of three.
func TestGrow(test *testing.T) {
	t := proctest.StartParallel(test)
	ctx, opts := t.Context(), t.Options()
	c := populatedCluster{Cluster: t.StartDev(opts), t: t}
	first := c.Nodes[0]
	c.writeAndVerify()

	t.Log("granary init makes it the first node")
	first.Zone = "zone1"
	t.Must(first.Stop(ctx))
	t.Must(first.Init(ctx, 3))
	awaitOutput(t, first, "two more nodes", "status", "--details")

	t.Log("one joins, and serves the objects")
	t.Must(c.AddNode(ctx, opts))
	t.Must(c.WaitReady(ctx))
	awaitOutput(t, first, "one more node", "status")
	c.writeAndVerify()

	t.Log("another joins, and the cluster survives the loss of the first")
	t.Must(c.AddNode(ctx, opts))
	awaitOutput(t, c.Nodes[1], "loss of: any zone", "status")
	t.Must(c.WaitReady(ctx))
	t.Must(first.Kill(ctx))
	c.writeAndVerify()
}
