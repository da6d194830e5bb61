package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/proctest"
	"granary/core/cluster/membership"
)

// TestUpgrade upgrades a cluster from the previous release to this build, and then to the next feature level.
func TestUpgrade(test *testing.T) {
	t := proctest.StartParallel(test)
	t.Run("ungated row", checkUngatedRow)
	t.Run("rolling", func(t *proctest.T) {
		next, release := findNextBinary(t), buildCommit(t, membership.PreviousCommit)
		c := startRelease(t, release)
		c.writeAndVerify()
		c.upgradeToThisBuild(release)
		c.upgradeToNextLevel(next)

		t.Log("the stores are intact, and both older versions refuse them without a change")
		c.expectOldBinariesRefuse(t.Binary, release)
	})
}

func (c *populatedCluster) upgradeToThisBuild(release string) {
	t, first := c.t, c.Nodes[0]
	t.Log("one node is upgraded")
	c.installUnderLoad(t.Binary, 0)
	awaitOutput(t, first, "different versions", "status")
	c.exerciseBuckets()

	t.Log("the other nodes are upgraded, and stay at the old level")
	c.installUnderLoad(t.Binary, 1, 2)
	c.exerciseBuckets()
	c.transferBucket()
	c.prepareLevel8()
	backup := c.backUpImport()

	t.Log("all nodes are rolled back, hold nothing new, and can restore a compressed backup")
	c.installUnderLoad(release, 0, 1, 2)
	c.restoreImport(backup)

	t.Log("all nodes are upgraded again, and the upgrade is finished")
	c.installUnderLoad(t.Binary, 0, 1, 2)
	c.expectUpgraded()
	t.Command(first, "upgrade", "finish")
	c.exerciseBuckets()
	c.useLevel8()
	c.writeAndVerify()
	awaitOutput(t, first, "compression saves", "status", "--details")
}

func (c *populatedCluster) upgradeToNextLevel(next string) {
	t, first := c.t, c.Nodes[0]
	t.Log("two nodes are upgraded to the next level")
	c.installUnderLoad(next, 0, 1)
	expectRefusal(t, first, "older: ", "upgrade", "finish")

	t.Log("the third is wiped, and rejoins with the new version")
	c.Nodes[2].SetBinary(next)
	t.Must(c.WipeAndRejoin(t.Context(), c.Nodes[2]))
	t.Must(c.WaitConnected(t.Context()))
	t.Must(c.WaitLayoutStable(t.Context()))
	c.writeAndVerify()

	t.Log("it and the first are rolled back, hold nothing new, and are upgraded again")
	c.installUnderLoad(t.Binary, 2, 0)
	c.installUnderLoad(next, 2, 0)

	t.Log("the upgrade is finished, and a node is killed during the migration")
	c.underLoad(1, func(n *cluster.Node) {
		t.Command(first, "upgrade", "finish")
		c.killDuringMigration(n)
	})
}

// installUnderLoad restarts the nodes with a binary, one after another, following the documented upgrade procedure. The
// binary first checks each directory, which fails if that holds any key or field that the binary does not know.
func (c *populatedCluster) installUnderLoad(binary string, nodes ...int) {
	t := c.t
	for _, i := range nodes {
		c.underLoad(i, func(n *cluster.Node) {
			awaitOutput(t, n, "", "node", "ok-to-stop", "--wait", "1m")
			t.Must(n.Stop(t.Context()))
			n.SetBinary(binary)
			t.Command(n, "check")
			t.Get(n.Restart(t.Context()))
			t.Must(c.WaitConnected(t.Context()))
			c.writeAndVerify()
		})
	}
}

// underLoad calls disturb with a node, while a client writes and reads objects through the next node. No request may
// fail, and each object must be readable through the disturbed node afterwards.
func (c *populatedCluster) underLoad(node int, disturb func(*cluster.Node)) {
	t, clients := c.t, c.t.Clients(c.Cluster)
	client, bucket := clients[(node+1)%len(clients)], fmt.Sprint("load", len(c.objects))
	makeBucket(t, client, bucket)

	var written []content.Content
	repeatDuring(t, 100*time.Millisecond, func() error {
		v := []content.Content{{Size: 100}, {Size: 50_000}, {Size: 50_000, Compressible: true}}[len(written)%3]
		v.ID = uint64(len(written))
		written = append(written, v)
		return writeAndReadBack(t.Context(), client, bucket, fmt.Sprint(v.ID), v)
	}, func() { disturb(c.Nodes[node]) })
	for _, v := range written {
		expectObject(t, clients[node], bucket, fmt.Sprint(v.ID), v)
	}
}

// expectUpgraded checks that every node took a pre-upgrade snapshot and that the first node reports the same
// version for all nodes.
func (c *populatedCluster) expectUpgraded() {
	t := c.t
	for _, n := range c.Nodes {
		if out := t.Command(n, "snapshot", "list"); !strings.Contains(out, "upgrade-") {
			t.Errorf("the snapshots of %s: %s", n.Name, out)
		}
	}
	type versions struct {
		Version string
		Nodes   []struct{ Name, Version string }
	}
	status := t.Get(t.Query[versions](c.Nodes[0], "status"))
	for _, n := range status.Nodes {
		if n.Version != status.Version {
			t.Errorf("%s runs %q, want %q", n.Name, n.Version, status.Version)
		}
	}
}
