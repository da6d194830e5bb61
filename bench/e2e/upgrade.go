package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"granary/bench/cluster"
)

// runUpgradeScenario performs a rolling upgrade from the previous commit's binary to the current one.
func runUpgradeScenario(ctx context.Context, s *testEnv) {
	s.printHeading("Rolling upgrade from the previous commit")
	var err error
	if s.upgradeFrom == "" {
		if s.upgradeFrom, err = previousCommit(ctx); err != nil {
			s.skipStep("the upgrade", fmt.Sprintf("there is no history to build the last commit from (%v); in "+
				"a shallow clone, run git fetch --deepen=1", err))
			return
		}
	}
	opts := cluster.Options{Folder: filepath.Join(s.folder, "upgrade")}
	var c populatedCluster
	if !s.runStep("commit "+s.upgradeFrom+" is built", func() error {
		opts.Binary, err = buildCommit(ctx, s.upgradeFrom, filepath.Join(s.folder, "before"))
		return err
	}) || !s.runStep("it runs on three nodes", func() error {
		c.Cluster, err = cluster.StartThreeNodes(ctx, opts)
		return err
	}) {
		return
	}
	defer c.Close()
	first := c.Nodes[0]
	first.SetBinary(s.binary)
	// granary check verifies the data format before it notices that the directory is in use.
	if _, err := first.RunCommand(ctx, "check"); err != nil && strings.Contains(err.Error(),
		"unsupported data directory format") {
		s.skipStep("the upgrade", fmt.Sprintf("the data formats differ, so there is none from %s: %v",
			s.upgradeFrom, err))
		return
	}
	for _, step := range []struct {
		name, binary string
		node         int
	}{
		{"one node is upgraded", s.binary, 0}, {"it is rolled back", opts.Binary, 0},
		{"it is upgraded again", s.binary, 0}, {"the second follows", s.binary, 1},
		{"the third follows", s.binary, 2},
	} {
		if !s.runStep(step.name+", and no request fails", func() error {
			err := c.restartWithBinary(ctx, c.Nodes[step.node], step.binary)
			if err == nil && step.node == 1 {
				err = awaitStatusText(ctx, first, "different versions")
			}
			return err
		}) {
			return
		}
	}
	s.runStep("each node took a snapshot before, and status has its version",
		func() error { return checkUpgraded(ctx, c.Cluster) })
	s.runStep("granary upgrade finish; the old program starts only if the feature level stays",
		func() error { return c.finishUpgrade(ctx, opts.Binary) })
}

// restartWithBinary restarts a node with the given binary, following the documented upgrade procedure. It
// writes and reads objects before, during and after the restart.
func (c *populatedCluster) restartWithBinary(ctx context.Context, n *cluster.Node, binary string) error {
	err := errors.Join(c.writeAndVerify(ctx), awaitOutput(ctx, n, "", "node", "ok-to-stop", "--wait", "1m"),
		n.Stop(ctx), c.writeAndVerify(ctx))
	if err != nil {
		return err
	}
	n.SetBinary(binary)
	if _, err := n.Restart(ctx); err != nil {
		return err
	}
	return errors.Join(c.WaitConnected(ctx), c.writeAndVerify(ctx))
}

// checkUpgraded checks that every node took a pre-upgrade snapshot and that the first node reports the same
// version for all nodes.
func checkUpgraded(ctx context.Context, c *cluster.Cluster) error {
	for _, n := range c.Nodes {
		if out, err := n.RunCommand(ctx, "snapshot", "list"); err != nil || !strings.Contains(out, "upgrade-") {
			return errors.Join(err, fmt.Errorf("the snapshots of %s: %s", n.Name, out))
		}
	}
	var status struct {
		Version string
		Nodes   []struct{ Name, Version string }
	}
	err := runJSONCommand(ctx, c.Nodes[0], &status, "status")
	for _, n := range status.Nodes {
		if n.Version != status.Version {
			return fmt.Errorf("%s runs %q, want %q", n.Name, n.Version, status.Version)
		}
	}
	return err
}

// finishUpgrade runs granary upgrade finish, and checks that the old binary starts on another node only if
// the feature level is unchanged.
func (c *populatedCluster) finishUpgrade(ctx context.Context, old string) error {
	var level struct{ From, To int }
	if err := runJSONCommand(ctx, c.Nodes[0], &level, "upgrade", "finish"); err != nil {
		return err
	}
	n := c.Nodes[1]
	err := c.restartWithBinary(ctx, n, old)
	if level.From == level.To {
		return err
	}
	if n.Running() || !strings.Contains(n.LogTail(1), "version") {
		return errors.Join(err, fmt.Errorf("feature level %d was not refused:\n%s", level.To, n.LogTail(5)))
	}
	n.SetBinary(c.Nodes[0].Binary())
	_, err = n.Restart(ctx)
	return errors.Join(err, c.writeAndVerify(ctx))
}

func runJSONCommand(ctx context.Context, n *cluster.Node, out any, args ...string) error {
	text, err := n.RunCommand(ctx, append(args, "--json")...)
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(text), out)
}
