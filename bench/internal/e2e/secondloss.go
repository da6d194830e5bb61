package e2e

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"granary/bench/cluster"
)

// runSecondLossScenario checks that a reset in a node's past does not turn the loss of another node into an outage. It
// is idle for two minutes, during which the migration waits for the node that is switched off.
func runSecondLossScenario(ctx context.Context, s *testEnv) {
	s.printHeading("A node loses its disk while another, which was once reset, has missed a layout change")
	ctx, cancel := context.WithTimeout(ctx, 8*time.Minute)
	defer cancel()

	opts := cluster.Options{Binary: s.binary, Folder: filepath.Join(s.folder, "secondloss")}
	var c populatedCluster
	if !s.runStep("three nodes start", func() (err error) {
		c.Cluster, err = cluster.StartThreeNodes(ctx, opts)
		return err
	}) {
		return
	}
	defer c.Close()

	intact := c.Nodes[0]
	failing := c.Nodes[1]
	straggler := c.Nodes[2]
	awaitRecovery := func() error {
		if err := awaitStatusText(ctx, intact, "loss of: any zone"); err != nil {
			return err
		}
		return c.WaitReady(ctx)
	}
	_ = s.runStep("they store objects, and the third is reset and rebuilt", func() error {
		return errors.Join(c.writeAndVerify(ctx), c.WipeAndRejoin(ctx, straggler), awaitRecovery())
	}) &&
		s.runStep("the third is switched off, and a layout change ends without it", func() error {
			return errors.Join(straggler.Stop(ctx), changeCapacity(ctx, intact), c.writeAndVerify(ctx))
		}) &&
		s.runStep("the second loses its disk, the third returns, and both catch up without a merge", func() error {
			return errors.Join(failing.Kill(ctx), straggler.Start(), c.WipeAndRejoin(ctx, failing), awaitRecovery())
		}) &&
		s.runStep("the first is killed, and all objects remain readable", func() error {
			return errors.Join(intact.Kill(ctx), c.writeAndVerify(ctx))
		})
}

// changeCapacity applies a layout in which a node has another capacity, and waits until the old layout is retired.
func changeCapacity(ctx context.Context, n *cluster.Node) error {
	if _, err := n.RunCommand(ctx, "layout", "assign", n.Name, "--capacity", "1G"); err != nil {
		return err
	}
	if _, err := n.RunCommand(ctx, "layout", "apply", "--confirm", "usable_capacity_reduced"); err != nil {
		return err
	}
	return cluster.Poll(ctx, 2*time.Second, func() error { return n.CheckLayoutStable(ctx) })
}
