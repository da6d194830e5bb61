package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"granary/bench/cluster"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
)

// killsDuringMigration is how often each node is killed during its first starts.
const killsDuringMigration = 25

// oldCluster is a cluster of a release before the previous one, beside which this build cannot run.
type oldCluster struct {
	populatedCluster
	old     cluster.Options // with the binary of the release
	current string          // the binary of this build
	random  *rand.Rand
}

// migrateFromRelease gives this build to clusters of an old release, each time in another situation. Every cluster must
// end with all its objects.
func migrateFromRelease(ctx context.Context, s *testEnv, version string) {
	s.printHeading("Migration from " + version)
	var binary string
	if !s.runStep("the release is built", func() error {
		r, err := findRelease(version)
		if err == nil {
			binary, err = s.buildRelease(ctx, r)
		}
		return err
	}) {
		return
	}

	for i, situation := range []struct {
		name string
		play func(*oldCluster, context.Context) error
	}{
		{"one node alone is refused, and goes on with its former version", (*oldCluster).upgradeOneNode},
		{"the nodes get the program one by one, and follow the last", (*oldCluster).upgradeOneByOne},
		{"a node that was off is too old, and then catches up", (*oldCluster).upgradeWithoutLateNode},
		{"a dead node is removed afterwards", (*oldCluster).upgradeWithoutDeadNode},
		{"nodes that were frozen are not lost, and keep their later writes", (*oldCluster).upgradeBesideFrozenNodes},
		{"every node is killed during its first starts", (*oldCluster).upgradeWithKills},
	} {
		s.runStep(situation.name, func() (err error) {
			c := oldCluster{current: s.binary, random: rand.New(rand.NewPCG(s.seed, 0))}
			c.old = cluster.Options{Binary: binary, Folder: filepath.Join(s.folder, fmt.Sprint("migration", i))}
			if c.Cluster, err = cluster.StartThreeNodes(ctx, c.old); err != nil {
				return err
			}
			defer c.Close()
			play := func(ctx context.Context) error { return situation.play(&c, ctx) }
			return runActions(ctx, c.WaitConnected, c.writeAndVerify, play, c.writeAndVerify)
		})
	}
}

// action is one part of a step.
type action = func(context.Context) error

// runActions runs the actions in order, until one fails.
func runActions(ctx context.Context, actions ...action) error {
	for i, run := range actions {
		if err := run(ctx); err != nil {
			return fmt.Errorf("action %d: %w", i+1, err)
		}
	}
	return nil
}

// onNodes returns an action that calls f for the nodes with the given indexes, in order.
func (c *oldCluster) onNodes(f func(context.Context, *cluster.Node) error, nodes ...int) action {
	return func(ctx context.Context) error {
		for _, i := range nodes {
			if err := f(ctx, c.Nodes[i]); err != nil {
				return err
			}
		}
		return nil
	}
}

func (c *oldCluster) stop(nodes ...int) action {
	return c.onNodes(func(ctx context.Context, n *cluster.Node) error { return n.Stop(ctx) }, nodes...)
}

func (c *oldCluster) kill(nodes ...int) action {
	return c.onNodes(func(ctx context.Context, n *cluster.Node) error { return n.Kill(ctx) }, nodes...)
}

func (c *oldCluster) signal(s syscall.Signal, nodes ...int) action {
	return c.onNodes(func(_ context.Context, n *cluster.Node) error { return n.Signal(s) }, nodes...)
}

// start starts nodes with a binary, without waiting for them.
func (c *oldCluster) start(binary string, nodes ...int) action {
	return c.onNodes(func(_ context.Context, n *cluster.Node) error {
		n.SetBinary(binary)
		return n.Start()
	}, nodes...)
}

func (c *oldCluster) awaitReady(nodes ...int) action {
	return c.onNodes(func(ctx context.Context, n *cluster.Node) error { return n.WaitReady(ctx) }, nodes...)
}

// expectFailure runs a command at the first node.
func (c *oldCluster) expectFailure(text string, args ...string) action {
	return func(ctx context.Context) error {
		_, err := c.Nodes[0].RunCommand(ctx, args...)
		return expectErrorText(err, text)
	}
}

func (c *oldCluster) finish(ctx context.Context) error {
	return awaitOutput(ctx, c.Nodes[0], fmt.Sprint(membership.LevelMax), "upgrade", "finish")
}

func (c *oldCluster) upgradeOneNode(ctx context.Context) error {
	return runActions(ctx, c.kill(2), c.onNodes(c.checkRefusal, 2),
		c.start(c.old.Binary, 2), c.awaitReady(2), c.WaitConnected, c.checkJoinRefused)
}

func (c *oldCluster) upgradeOneByOne(ctx context.Context) error {
	return runActions(ctx, c.stop(0), c.onNodes(c.checkRefusal, 0), c.stop(1), c.onNodes(c.checkRefusal, 1),
		c.stop(2), c.start(c.current, 2, 0, 1), c.WaitReady, c.WaitConnected, c.writeAndVerify, c.finish)
}

func (c *oldCluster) upgradeWithoutLateNode(ctx context.Context) error {
	late := c.Nodes[2]
	checkNotReady := func(ctx context.Context) error { return expectErrorText(late.CheckReady(ctx), "not ready") }
	return runActions(ctx, c.stop(2, 1, 0), c.start(c.current, 0, 1), c.awaitReady(0, 1), c.writeAndVerify,
		c.start(c.old.Binary, 2), c.onNodes(c.awaitTooOld, 2), checkNotReady,
		c.expectFailure(late.Name, "upgrade", "finish"), c.expectFailure("too old", "node", "restart", "--rolling"),
		c.stop(2), c.start(c.current, 2), c.awaitReady(2), c.WaitConnected, c.finish)
}

func (c *oldCluster) upgradeWithoutDeadNode(ctx context.Context) error {
	remove := func(ctx context.Context) error {
		_, err := c.Nodes[0].RunCommand(ctx, "node", "remove", c.Nodes[2].Name, "--yes")
		return err
	}
	return runActions(ctx, c.kill(2), c.stop(0, 1), c.start(c.current, 0, 1),
		c.awaitReady(0, 1), c.writeAndVerify, remove, c.finish)
}

func (c *oldCluster) upgradeBesideFrozenNodes(ctx context.Context) error {
	first := c.Nodes[0]
	writeAtOldNodes := func(ctx context.Context) error {
		c.Nodes = c.Nodes[1:]
		defer func() { c.Nodes = append([]*cluster.Node{first}, c.Nodes...) }()
		return runActions(ctx, c.WaitReady, c.writeAndVerify)
	}
	checkNotReady := func(ctx context.Context) error { return expectErrorText(first.CheckReady(ctx), "not ready") }
	return runActions(ctx, c.stop(0), c.signal(syscall.SIGSTOP, 1, 2), c.start(c.current, 0), first.WaitAdmin,
		c.signal(syscall.SIGCONT, 1, 2), c.onNodes(c.awaitTooOld, 1, 2), checkNotReady,
		c.expectFailure("too old", "node", "accept-loss", c.Nodes[1].Name, "--yes"), writeAtOldNodes,
		c.stop(1, 2), c.start(c.current, 1, 2), c.WaitReady, c.WaitConnected, c.finish)
}

func (c *oldCluster) upgradeWithKills(ctx context.Context) error {
	return runActions(ctx, c.kill(0, 1, 2), c.onNodes(c.killDuringStarts, 0, 1, 2),
		c.start(c.current, 0, 1, 2), c.WaitReady, c.WaitConnected,
		func(ctx context.Context) error { return checkUpgraded(ctx, c.Cluster) }, c.finish)
}

// killDuringStarts starts a node with this build, and kills it, later each time. Until the directory is marked as
// migrated, its former version must find it intact.
func (c *oldCluster) killDuringStarts(ctx context.Context, n *cluster.Node) error {
	var delay time.Duration
	for range killsDuringMigration {
		n.SetBinary(c.current)
		if err := n.Start(); err != nil {
			return err
		}
		delay += time.Duration(c.random.Int64N(int64(20 * time.Millisecond)))
		if n.WaitExit(ctx, delay) {
			return fmt.Errorf("%s has not started: %s", n.Name, n.LogTail(5))
		}
		if err := n.Kill(ctx); err != nil {
			return err
		}

		format, err := os.ReadFile(filepath.Join(n.DataDir, "FORMAT"))
		if err == nil && !strings.Contains(string(format), fmt.Sprintf("\nlevel %d\n", membership.LevelMin)) {
			n.SetBinary(c.old.Binary)
			err = checkDataDir(ctx, n)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkRefusal expects this build to refuse the directory of a stopped node, and to leave its data unchanged.
func (c *oldCluster) checkRefusal(ctx context.Context, n *cluster.Node) error {
	before, err := checksumDataDir(n)
	if err != nil {
		return err
	}
	n.SetBinary(c.current)
	_, refusal := n.RunCommand(ctx, "server")
	if err := expectErrorText(refusal, "upgrade-skipped"); err != nil {
		return err
	}

	after, err := checksumDataDir(n)
	if err != nil {
		return err
	}
	for _, path := range slices.Concat(slices.Collect(maps.Keys(before)), slices.Collect(maps.Keys(after))) {
		holdsNoData := slices.Contains([]string{"LOCK", "admin.sock", "node.key.spare"}, filepath.Base(path))
		if before[path] != after[path] && !holdsNoData {
			return fmt.Errorf("the refused start of %s has changed %s", n.Name, path)
		}
	}
	return nil
}

// awaitTooOld waits until the first node reports another one as too old. It must not advise to give that one up.
func (c *oldCluster) awaitTooOld(ctx context.Context, old *cluster.Node) error {
	return pollJobs(ctx, func() error {
		var s statusapi.Status
		if err := runJSONCommand(ctx, c.Nodes[0], &s, "status"); err != nil {
			return err
		}
		for _, n := range s.Nodes {
			if n.Name == old.Name && n.TooOld && !n.LossRestoresQuorum {
				return nil
			}
		}
		return fmt.Errorf("%s is not reported as too old: %+v", old.Name, s.Nodes)
	})
}

// checkJoinRefused expects a new node to refuse the cluster before that has learned of it.
func (c *oldCluster) checkJoinRefused(ctx context.Context) error {
	token, err := c.JoinToken(ctx, len(c.Nodes))
	if err != nil {
		return err
	}
	opts := cluster.Options{Binary: c.current, Folder: filepath.Join(c.old.Folder, "joining")}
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
