package e2e

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/proctest"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
)

var oldRelease = flag.String("old-release", "0.1.0", "the `version` from which TestMigration migrates")

// killsDuringMigration is how often each node is killed during its first starts.
const killsDuringMigration = 25

// oldCluster is a cluster of a release before the previous one, beside which this build cannot run.
type oldCluster struct {
	*populatedCluster
	old string // the binary of the release
}

// TestMigration gives this build to running clusters of an old release, each time in another situation. Every cluster
// must end with all its objects. The fixtures of prod/compat cover the data of all releases, but have no old peers.
func TestMigration(test *testing.T) {
	t := proctest.StartParallel(test)
	old := buildCommit(t, findRelease(t, *oldRelease))
	run := func(name string, play func(*oldCluster)) {
		t.Run(name, func(t *proctest.T) {
			c := &oldCluster{startRelease(t, old), old}
			c.writeAndVerify()
			play(c)
			c.writeAndVerify()
		})
	}
	run("one node", (*oldCluster).upgradeOneNode)
	run("one by one", (*oldCluster).upgradeOneByOne)
	run("late node", (*oldCluster).upgradeWithoutLateNode)
	run("dead node", (*oldCluster).upgradeWithoutDeadNode)
	run("frozen nodes", (*oldCluster).upgradeBesideFrozenNodes)
	run("kills", (*oldCluster).upgradeWithKills)
}

// upgradeOneNode expects one node alone to be refused, and to go on with its former version.
func (c *oldCluster) upgradeOneNode() {
	t := c.t
	c.kill(2)
	c.expectRefusedStart(2)
	c.start(c.old, 2)
	awaitCluster(t, c.Cluster)

	t.Log("a new node refuses the cluster before that has learned of it")
	token := t.Get(c.JoinToken(t.Context(), len(c.Nodes)))
	_, err := cluster.RunStandalone(t.Context(), t.Options(), "join", token, "--zone", "elsewhere")
	expectErrorText(t, err, "the cluster is too old")
	status := t.Get(t.Query[struct{ Nodes []struct{ Name string } }](c.Nodes[0], "status"))
	if len(status.Nodes) != len(c.Nodes) {
		t.Errorf("the cluster has the nodes %v", status.Nodes)
	}
}

// upgradeOneByOne gives the program to the nodes one by one. They must follow the last.
func (c *oldCluster) upgradeOneByOne() {
	for node := range 2 {
		c.stop(node)
		c.expectRefusedStart(node)
	}
	c.stop(2)
	c.start(c.t.Binary, 2, 0, 1)
	awaitCluster(c.t, c.Cluster)
	c.writeAndVerify()
	c.finish()
}

// upgradeWithoutLateNode expects a node that was off to be too old, and then to catch up.
func (c *oldCluster) upgradeWithoutLateNode() {
	t, late := c.t, c.Nodes[2]
	c.stop(2, 1, 0)
	c.start(t.Binary, 0, 1)
	c.awaitReady(0, 1)
	c.writeAndVerify()

	c.start(c.old, 2)
	c.awaitTooOld(late)
	expectErrorText(t, late.CheckReady(t.Context()), "not ready")
	expectRefusal(t, c.Nodes[0], late.Name, "upgrade", "finish")
	expectRefusal(t, c.Nodes[0], "too old", "node", "restart", "--rolling")

	c.stop(2)
	c.start(t.Binary, 2)
	awaitCluster(t, c.Cluster)
	c.finish()
}

// upgradeWithoutDeadNode removes a dead node afterwards.
func (c *oldCluster) upgradeWithoutDeadNode() {
	c.kill(2)
	c.stop(0, 1)
	c.start(c.t.Binary, 0, 1)
	c.awaitReady(0, 1)
	c.writeAndVerify()
	c.t.Command(c.Nodes[0], "node", "remove", c.Nodes[2].Name, "--yes")
	c.finish()
}

// upgradeBesideFrozenNodes expects that nodes which were frozen are not lost, and keep their later writes.
func (c *oldCluster) upgradeBesideFrozenNodes() {
	t, all := c.t, c.Nodes
	defer func() { c.Nodes = all }()
	first, others := all[0], all[1:]
	c.stop(0)
	for _, n := range others {
		t.Must(n.Signal(syscall.SIGSTOP))
	}
	c.start(t.Binary, 0)
	t.Must(first.WaitAdmin(t.Context()))
	for _, n := range others {
		t.Must(n.Signal(syscall.SIGCONT))
	}
	c.awaitTooOld(others[0])
	c.awaitTooOld(others[1])
	expectErrorText(t, first.CheckReady(t.Context()), "not ready")
	expectRefusal(t, first, "too old", "node", "accept-loss", others[0].Name, "--yes")

	c.Nodes = others
	t.Must(c.WaitReady(t.Context()))
	c.writeAndVerify()
	c.Nodes = all

	c.stop(1, 2)
	c.start(t.Binary, 1, 2)
	awaitCluster(t, c.Cluster)
	c.finish()
}

// upgradeWithKills kills every node during its first starts, later each time. Until a directory is marked as migrated,
// its former version must find it intact.
func (c *oldCluster) upgradeWithKills() {
	t, random := c.t, rand.New(rand.NewPCG(c.t.Seed, 0))
	c.kill(0, 1, 2)
	for i, n := range c.Nodes {
		var delay time.Duration
		for range killsDuringMigration {
			c.start(t.Binary, i)
			delay += time.Duration(random.Int64N(int64(20 * time.Millisecond)))
			if n.WaitExit(t.Context(), delay) {
				t.Fatalf("%s has not started: %s", n.Name, n.LogTail(5))
			}
			c.kill(i)

			format := string(t.Get(os.ReadFile(filepath.Join(n.DataDir, "FORMAT"))))
			if !strings.Contains(format, fmt.Sprintf("\nlevel %d\n", membership.LevelMin)) {
				n.SetBinary(c.old)
				t.Command(n, "check")
			}
		}
	}
	c.start(t.Binary, 0, 1, 2)
	awaitCluster(t, c.Cluster)
	c.expectUpgraded()
	c.finish()
}

func (c *oldCluster) stop(nodes ...int) {
	for _, i := range nodes {
		c.t.Must(c.Nodes[i].Stop(c.t.Context()))
	}
}

func (c *oldCluster) kill(nodes ...int) {
	for _, i := range nodes {
		c.t.Must(c.Nodes[i].Kill(c.t.Context()))
	}
}

// start starts nodes with a binary, without waiting for them.
func (c *oldCluster) start(binary string, nodes ...int) {
	for _, i := range nodes {
		c.Nodes[i].SetBinary(binary)
		c.t.Must(c.Nodes[i].Start())
	}
}

func (c *oldCluster) awaitReady(nodes ...int) {
	for _, i := range nodes {
		c.t.Must(c.Nodes[i].WaitReady(c.t.Context()))
	}
}

func (c *oldCluster) finish() {
	awaitOutput(c.t, c.Nodes[0], fmt.Sprint(membership.LevelMax), "upgrade", "finish")
}

// expectRefusedStart expects this build to refuse the directory of a stopped node, and to leave its data unchanged.
func (c *oldCluster) expectRefusedStart(node int) {
	t, n := c.t, c.Nodes[node]
	before := checksumDataDir(t, n)
	n.SetBinary(t.Binary)
	expectRefusal(t, n, "upgrade-skipped", "server")

	after := checksumDataDir(t, n)
	for _, path := range slices.Concat(slices.Collect(maps.Keys(before)), slices.Collect(maps.Keys(after))) {
		holdsNoData := slices.Contains([]string{"LOCK", "admin.sock", "node.key.spare"}, filepath.Base(path))
		if before[path] != after[path] && !holdsNoData {
			t.Fatalf("the refused start of %s has changed %s", n.Name, path)
		}
	}
}

// awaitTooOld waits until the first node reports another one as too old. It must not advise to give that one up.
func (c *oldCluster) awaitTooOld(old *cluster.Node) {
	c.t.Eventually(jobTimeout, func() error {
		s, err := c.t.Query[statusapi.Status](c.Nodes[0], "status")
		for _, n := range s.Nodes {
			if err == nil && n.Name == old.Name && n.TooOld && !n.LossRestoresQuorum {
				return nil
			}
		}
		return fmt.Errorf("%s is not reported as too old: %+v, %v", old.Name, s.Nodes, err)
	})
}
