package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
)

// runJoinScenario creates a three-zone cluster with three commands and checks the messages along the way.
func runJoinScenario(ctx context.Context, s *testEnv) {
	s.printHeading("Three machines: granary init, granary join, granary join")
	opts := cluster.Options{Binary: s.binary, Folder: filepath.Join(s.folder, "join")}
	var c *cluster.Cluster
	if !s.runStep("granary init prints join tokens and waits", func() (err error) {
		c, err = cluster.StartFirstNode(ctx, opts, 3)
		return err
	}) {
		return
	}
	defer c.Close()
	ok := s.runStep("S3 answers 503 and says: 2 more nodes needed",
		func() error { return expectWaitingForNodes(ctx, c, "2 more nodes needed") }) &&
		s.runStep("one machine joins, and 1 more node is needed", func() error {
			if err := c.AddNode(ctx, opts); err != nil {
				return err
			}
			return expectWaitingForNodes(ctx, c, "1 more node needed")
		}) &&
		s.runStep("another joins, and all three become ready automatically", func() error {
			if err := c.AddNode(ctx, opts); err != nil {
				return err
			}
			return c.CreateDefaultKey(ctx)
		}) &&
		s.runStep("a token cannot be used twice", func() error { return checkTokenReuse(ctx, c, opts) })
	if ok {
		s.runStep("objects written through one node can be read through the others",
			func() error { return checkCrossNodeReads(ctx, c) })
	}
	s.runStep("SIGTERM ends all three cleanly", func() error { return c.Stop(ctx) })
	if ok {
		s.runStep("granary server starts them again, with their data",
			func() error { return checkFullRestart(ctx, c) })
		s.runStep("a node that lost everything but its key joins again by one command",
			func() error { return checkRejoin(ctx, c) })
	}
}

// expectWaitingForNodes sends an S3 request to every node and expects status 503 with a message that contains
// what.
func expectWaitingForNodes(ctx context.Context, c *cluster.Cluster, what string) error {
	for i, n := range c.Nodes {
		client, err := c.S3Client(i)
		if err != nil {
			return err
		}
		_, err = client.ListBuckets(ctx)
		e := minio.ToErrorResponse(err)
		if e.StatusCode != 503 || !strings.Contains(e.Message, what) {
			return fmt.Errorf("%s answers %d %s: %q, want 503 and %q (%w)", n.Name, e.StatusCode, e.Code,
				e.Message, what, err)
		}
	}
	return nil
}

// checkTokenReuse checks that a fourth node cannot join with the first, already used token.
func checkTokenReuse(ctx context.Context, c *cluster.Cluster, o cluster.Options) error {
	token, err := c.JoinToken(ctx, 0)
	if err != nil {
		return err
	}
	o.Folder = filepath.Join(o.Folder, "intruder")
	out, err := cluster.RunStandalone(ctx, o, "join", token, "--zone", "zone4")
	if err == nil || !strings.Contains(err.Error(), "token") {
		return fmt.Errorf("a used token was not refused: %q, %w", out, err)
	}
	return nil
}

const crossNodeBucket = "across"

// checkCrossNodeReads writes objects through each node and reads them through all nodes.
func checkCrossNodeReads(ctx context.Context, c *cluster.Cluster) error {
	clients, err := allClients(c)
	if err != nil {
		return err
	}
	if err := clients[0].MakeBucket(ctx, crossNodeBucket, minio.MakeBucketOptions{}); err != nil {
		return err
	}
	for i, client := range clients {
		for j, size := range []int64{100, 5000, 3 << 20} {
			v := content.Content{ID: uint64(10*i + j), Size: size}
			key := fmt.Sprint(v.ID)
			if _, err := client.PutObject(ctx, crossNodeBucket, key, v.Reader(), size, "", "",
				minio.PutObjectOptions{}); err != nil {
				return fmt.Errorf("PUT through %s: %w", c.Nodes[i].Name, err)
			}
			for k, reader := range clients {
				if err := expectObject(ctx, reader, crossNodeBucket, key, v); err != nil {
					return fmt.Errorf("through %s, after a PUT through %s: %w", c.Nodes[k].Name, c.Nodes[i].Name, err)
				}
			}
		}
	}
	return nil
}

func allClients(c *cluster.Cluster) ([]*minio.Core, error) {
	var clients []*minio.Core
	for i := range c.Nodes {
		client, err := c.S3Client(i)
		if err != nil {
			return nil, err
		}
		clients = append(clients, client)
	}
	return clients, nil
}

// checkFullRestart starts all stopped nodes and reads an object.
func checkFullRestart(ctx context.Context, c *cluster.Cluster) error {
	for _, n := range c.Nodes {
		if err := n.Start(); err != nil {
			return err
		}
	}
	if err := c.WaitReady(ctx); err != nil {
		return err
	}
	clients, err := allClients(c)
	if err != nil {
		return err
	}
	return expectObject(ctx, clients[1], crossNodeBucket, "2", content.Content{ID: 2, Size: 3 << 20})
}

// checkRejoin wipes the last node except for its key, joins it again, and reads an object through it.
func checkRejoin(ctx context.Context, c *cluster.Cluster) error {
	last := len(c.Nodes) - 1
	if err := c.WipeAndRejoin(ctx, c.Nodes[last]); err != nil {
		return err
	}
	client, err := c.S3Client(last)
	if err != nil {
		return err
	}
	return expectObject(ctx, client, crossNodeBucket, "2", content.Content{ID: 2, Size: 3 << 20})
}
