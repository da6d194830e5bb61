package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
)

// runUpgradeScenario upgrades a cluster from the previous release to this build, and then to the next feature level.
func runUpgradeScenario(ctx context.Context, s *testEnv) {
	s.printHeading("Rolling upgrades")
	if !s.runStep("the next-level binary is found", func() (err error) {
		if s.nextBinary, err = filepath.Abs(s.nextBinary); err == nil {
			_, err = os.Stat(s.nextBinary)
		}
		if err != nil {
			return fmt.Errorf("%w: run make e2e", err)
		}
		return nil
	}) {
		return
	}
	s.runStep("this build would notice a row of the next level", func() error { return checkUngatedRow(ctx, s) })
	upgradeFromRelease(ctx, s, previousRelease)
	if s.oldRelease != "" {
		migrateFromRelease(ctx, s, s.oldRelease)
	}
}

// startRelease builds a release, and starts a cluster with it. If ok is set, the caller must close the cluster.
func startRelease(ctx context.Context, s *testEnv, r release) (c *populatedCluster, opts cluster.Options, ok bool) {
	c, opts = &populatedCluster{}, cluster.Options{Folder: filepath.Join(s.folder, "upgrade-"+r.version)}
	ok = s.runStep("version "+r.version+" is built", func() (err error) {
		opts.Binary, err = s.buildRelease(ctx, r)
		return err
	}) && s.runStep("it runs on three nodes", func() (err error) {
		if c.Cluster, err = cluster.StartThreeNodes(ctx, opts); err != nil {
			return err
		}
		return c.WaitConnected(ctx)
	})
	if !ok && c.Cluster != nil {
		c.Close()
	}
	return c, opts, ok
}

func upgradeFromRelease(ctx context.Context, s *testEnv, r release) {
	c, opts, ok := startRelease(ctx, s, r)
	if !ok {
		return
	}
	defer c.Close()

	install := func(binary string, nodes ...int) func() error {
		return func() error { return c.installUnderLoad(ctx, binary, nodes) }
	}
	first := c.Nodes[0]
	finish := func() error { _, err := first.RunCommand(ctx, "upgrade", "finish"); return err }
	exerciseBuckets := func() error { return c.exerciseBuckets(ctx) }
	for _, step := range []struct {
		name string
		run  func() error
	}{
		{"it stores objects", func() error { return c.writeAndVerify(ctx) }},
		{"one node is upgraded to this build under load", install(s.binary, 0)},
		{"status reports the mixed versions",
			func() error { return awaitStatusText(ctx, first, "different versions") }},
		{"buckets can be changed and deleted through both versions", exerciseBuckets},
		{"the other nodes are upgraded under load", install(s.binary, 1, 2)},
		{"buckets can be changed and deleted at the old level", exerciseBuckets},
		{"a bucket is transferred, and every node knows its owner", func() error { return c.transferBucket(ctx) }},
		{"all nodes are rolled back under load, and hold nothing new", install(opts.Binary, 0, 1, 2)},
		{"all nodes are upgraded again", install(s.binary, 0, 1, 2)},
		{"each took a snapshot before, and status has its version",
			func() error { return checkUpgraded(ctx, c.Cluster) }},
		{"the upgrade is finished", finish},
		{"buckets can be changed and deleted at the new level", exerciseBuckets},
		{"status shows the saving of new compressed blocks", func() error {
			return errors.Join(c.writeAndVerify(ctx), awaitStatusDetails(ctx, first, "compression saves"))
		}},

		{"two nodes are upgraded to the next level", install(s.nextBinary, 0, 1)},
		{"the upgrade cannot be finished yet", func() error { return expectErrorText(finish(), "older: ") }},
		{"the third is wiped, and rejoins with the new version", func() error {
			c.Nodes[2].SetBinary(s.nextBinary)
			return errors.Join(c.WipeAndRejoin(ctx, c.Nodes[2]), c.WaitConnected(ctx), c.WaitLayoutStable(ctx),
				c.writeAndVerify(ctx))
		}},
		{"it and the first are rolled back, and hold nothing new", install(s.binary, 2, 0)},
		{"they are upgraded again", install(s.nextBinary, 2, 0)},
		{"the upgrade is finished, and a node is killed during the migration", func() error {
			return c.underLoad(ctx, 1, func(n *cluster.Node) error {
				if err := finish(); err != nil {
					return err
				}
				return c.killDuringMigration(ctx, n)
			})
		}},
		{"the stores are intact, and both older versions refuse them without a change",
			func() error { return c.checkOldBinariesRefuse(ctx, s.binary, opts.Binary) }},
	} {
		if !s.runStep(step.name, step.run) {
			return
		}
	}
}

// installUnderLoad restarts the nodes with a binary, one after another.
func (c *populatedCluster) installUnderLoad(ctx context.Context, binary string, nodes []int) error {
	for _, i := range nodes {
		err := c.underLoad(ctx, i, func(n *cluster.Node) error { return c.restartWithBinary(ctx, n, binary) })
		if err != nil {
			return err
		}
	}
	return nil
}

// underLoad calls disturb with a node, while a client writes and reads objects through the next node. No request may
// fail, and each object must be readable through the disturbed node afterwards.
func (c *populatedCluster) underLoad(ctx context.Context, node int, disturb func(*cluster.Node) error) error {
	clients, err := allClients(c.Cluster)
	if err != nil {
		return err
	}
	client, bucket := clients[(node+1)%len(clients)], fmt.Sprint("load", len(c.objects))
	if err := client.MakeBucket(ctx, bucket, minio.MakeBucketOptions{}); err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- disturb(c.Nodes[node]) }()

	var written []content.Content
	for tick := time.Tick(100 * time.Millisecond); err == nil && len(done) == 0; <-tick {
		v := []content.Content{{Size: 100}, {Size: 50_000}, {Size: 50_000, Compressible: true}}[len(written)%3]
		v.ID = uint64(len(written))
		_, err = client.PutObject(ctx, bucket, fmt.Sprint(v.ID), v.Reader(), v.Size, "", "", minio.PutObjectOptions{})
		if written = append(written, v); err == nil {
			err = expectObject(ctx, client, bucket, fmt.Sprint(v.ID), v)
		}
	}
	err = errors.Join(err, <-done)
	for i := 0; i < len(written) && err == nil; i++ {
		err = expectObject(ctx, clients[node], bucket, fmt.Sprint(i), written[i])
	}
	return err
}

// restartWithBinary restarts a node with the given binary, following the documented upgrade procedure. The
// binary first checks the directory, which fails if that holds any key or field that the binary does not know.
func (c *populatedCluster) restartWithBinary(ctx context.Context, n *cluster.Node, binary string) error {
	err := errors.Join(awaitOutput(ctx, n, "", "node", "ok-to-stop", "--wait", "1m"), n.Stop(ctx))
	if err != nil {
		return err
	}
	n.SetBinary(binary)
	if err := checkDataDir(ctx, n); err != nil {
		return err
	}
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

func runJSONCommand(ctx context.Context, n *cluster.Node, out any, args ...string) error {
	text, err := n.RunCommand(ctx, append(args, "--json")...)
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(text), out)
}
