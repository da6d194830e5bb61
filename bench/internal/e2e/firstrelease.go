package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"

	"granary/bench/cluster"
)

// upgradeFromFirstRelease takes a cluster from the first release through the previous one to this build, which must
// refuse it until that first upgrade is finished.
func upgradeFromFirstRelease(ctx context.Context, s *testEnv, first, previous release) {
	c, opts, ok := startRelease(ctx, s, first)
	if !ok {
		return
	}
	defer c.Close()

	var previousBinary string
	household := householdUpgrade{c: c, folder: opts.Folder}
	checkRefusal := func() error { return c.checkSkippedUpgrade(ctx, s.binary, previous) }
	for _, step := range []struct {
		name string
		run  func() error
	}{
		{"it stores objects", func() error { return c.writeAndVerify(ctx) }},
		{"it creates a user and a share link", func() error { return household.createOldLink(ctx) }},
		{"this build refuses a node's directory without a change", checkRefusal},
		{"a new node of this build refuses to join", func() error {
			return c.checkJoinRefused(ctx, cluster.Options{Binary: s.binary, Folder: opts.Folder})
		}},
		{"all nodes are upgraded to " + previous.version + " under load", func() (err error) {
			if previousBinary, err = s.buildRelease(ctx, previous); err != nil {
				return err
			}
			return c.installUnderLoad(ctx, previousBinary, []int{0, 1, 2})
		}},
		{"this build still refuses the directory", checkRefusal},
		{"the upgrade is finished", func() error {
			_, err := c.Nodes[0].RunCommand(ctx, "upgrade", "finish")
			return err
		}},
		{"all nodes are upgraded to this build under load, with all objects", func() error {
			for _, n := range c.Nodes {
				n.Setenv("GRANARY_ADMIN_ALLOW_HTTP_PASSWORDS=true") // the test signs in over the admin socket
			}
			return c.installUnderLoad(ctx, s.binary, []int{0, 1, 2})
		}},
		{"the old link works, and so do the later features", func() error { return household.useFeatures(ctx) }},
	} {
		if !s.runStep(step.name, step.run) {
			return
		}
	}
}

// checkSkippedUpgrade kills a node, and expects a binary to refuse its directory, name the previous release, and change
// nothing. The node then returns with its own binary.
func (c *populatedCluster) checkSkippedUpgrade(ctx context.Context, binary string, previous release) error {
	n := c.Nodes[2]
	own := n.Binary()
	if err := n.Kill(ctx); err != nil {
		return err
	}
	before, err := checksumDataDir(n)
	if err != nil {
		return err
	}

	n.SetBinary(binary)
	for _, args := range [][]string{{"server"}, {"config", "check"}} {
		_, refusal := n.RunCommand(ctx, args...)
		for _, text := range []string{previous.version, previous.commit[:9], "upgrade finish", "node reset"} {
			if err := expectErrorText(refusal, text); err != nil {
				return fmt.Errorf("%s: %w", args[0], err)
			}
		}
	}
	if after, err := checksumDataDir(n); err != nil || !maps.Equal(before, after) {
		return errors.Join(err, fmt.Errorf("the directory of %s has changed", n.Name))
	}

	n.SetBinary(own)
	if _, err := n.Restart(ctx); err != nil {
		return err
	}
	return errors.Join(c.WaitConnected(ctx), c.writeAndVerify(ctx))
}

// checkJoinRefused expects a new node to refuse the cluster before that has learned of it.
func (c *populatedCluster) checkJoinRefused(ctx context.Context, opts cluster.Options) error {
	token, err := c.JoinToken(ctx, len(c.Nodes))
	if err != nil {
		return err
	}
	opts.Folder = filepath.Join(opts.Folder, "joining")
	_, err = cluster.RunStandalone(ctx, opts, "join", token, "--zone", "elsewhere")
	if err := expectErrorText(err, "the cluster is too old"); err != nil {
		return err
	}
	var status struct{ Nodes []struct{ Name string } }
	if err := runJSONCommand(ctx, c.Nodes[0], &status, "status"); err != nil || len(status.Nodes) != len(c.Nodes) {
		return errors.Join(err, fmt.Errorf("the cluster has the nodes %v", status.Nodes))
	}
	return nil
}
