package e2e

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
)

// runGrowthScenario expands a --dev node into a three-node cluster.
func runGrowthScenario(ctx context.Context, s *testEnv) {
	s.printHeading("One machine becomes three: granary server --dev, granary init, granary join, granary join")
	opts := cluster.Options{Binary: s.binary, Folder: filepath.Join(s.folder, "grow")}
	var c populatedCluster
	if !s.runStep("a --dev store starts", func() (err error) {
		c.Cluster, _, err = cluster.StartDev(ctx, opts)
		return err
	}) {
		return
	}
	defer c.Close()
	first := c.Nodes[0]
	_ = s.runStep("it stores objects", func() error { return c.writeAndVerify(ctx) }) &&
		s.runStep("granary init makes it the first node, and status asks for two more", func() error {
			first.Zone = "zone1"
			return errors.Join(first.Stop(ctx), first.Init(ctx, 3), awaitStatusDetails(ctx, first, "two more nodes"))
		}) &&
		s.runStep("one joins, serves the objects, and status asks for one more", func() error {
			return errors.Join(c.AddNode(ctx, opts), c.WaitReady(ctx), awaitStatusText(ctx, first, "one more node"),
				c.writeAndVerify(ctx))
		}) &&
		s.runStep("another joins, and the cluster survives the loss of any zone", func() error {
			return errors.Join(c.AddNode(ctx, opts), awaitStatusText(ctx, c.Nodes[1], "loss of: any zone"))
		}) &&
		s.runStep("the first node is killed, and all objects remain readable", func() error {
			return errors.Join(c.WaitReady(ctx), first.Kill(ctx), c.writeAndVerify(ctx))
		})
}

// awaitStatusDetails is like awaitStatusText for granary status --details, which releases up to 0.5 lack.
func awaitStatusDetails(ctx context.Context, n *cluster.Node, text string) error {
	return awaitOutput(ctx, n, text, "status", "--details")
}

// awaitStatusText waits until the output of granary status on a node contains text.
func awaitStatusText(ctx context.Context, n *cluster.Node, text string) error {
	return awaitOutput(ctx, n, text, "status")
}

// awaitOutput repeats a command until it succeeds and its output contains text.
func awaitOutput(ctx context.Context, n *cluster.Node, text string, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	return cluster.Poll(ctx, 250*time.Millisecond, func() error {
		out, err := n.RunCommand(ctx, args...)
		if err == nil && !strings.Contains(out, text) {
			err = fmt.Errorf("output of %s does not contain %q:\n%s", n.Name, text, out)
		}
		return err
	})
}

// populatedCluster is a cluster together with the objects written to it. Each object is written through the
// node that created its bucket.
type populatedCluster struct {
	*cluster.Cluster
	objects []content.Content
	buckets uint64 // they are named stock0, stock1 and so on
}

// writeAndVerify creates a bucket with a small, a large and a compressible object through each running node, and
// then reads all objects written so far through each of them.
func (c *populatedCluster) writeAndVerify(ctx context.Context) error {
	clients, err := allClients(c.Cluster)
	var up []*minio.Core
	for i, client := range clients {
		if c.Nodes[i].Running() {
			up = append(up, client)
		}
	}
	for _, client := range up {
		id := c.buckets
		c.buckets++
		bucket := fmt.Sprint("stock", id)
		err = errors.Join(err, client.MakeBucket(ctx, bucket, minio.MakeBucketOptions{}))
		for _, v := range []content.Content{{ID: id, Size: 100}, {ID: id, Size: 100_000},
			{ID: id, Size: 50_000, Compressible: true}} {
			_, failed := client.PutObject(ctx, bucket, fmt.Sprint(v.Size), v.Reader(), v.Size, "", "",
				minio.PutObjectOptions{})
			err, c.objects = errors.Join(err, failed), append(c.objects, v)
		}
	}
	for _, client := range up {
		for i := 0; i < len(c.objects) && err == nil; i++ {
			v := c.objects[i]
			err = expectObject(ctx, client, fmt.Sprint("stock", v.ID), fmt.Sprint(v.Size), v)
		}
	}
	return err
}
