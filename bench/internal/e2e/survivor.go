package e2e

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
)

// checkLastNodeServes follows the recovery guide on the first node of a cluster whose other nodes are down, and reads
// an object. The node restarts first, so that no peer has confirmed its store.
func checkLastNodeServes(ctx context.Context, c *cluster.Cluster, client *minio.Core, bucket, key, want string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	last := c.Nodes[0]
	if err := last.Kill(ctx); err != nil {
		return err
	}
	if err := last.Start(); err != nil {
		return err
	}

	for _, lost := range c.Nodes[1:] {
		err := cluster.Poll(ctx, 200*time.Millisecond, func() error { // until the node has opened its admin socket
			_, err := last.RunCommand(ctx, "node", "accept-loss", lost.Name, "--yes")
			return err
		})
		if err != nil {
			return err
		}
	}

	return cluster.Poll(ctx, time.Second, func() error {
		body, _, _, err := client.GetObject(ctx, bucket, key, minio.GetObjectOptions{})
		if err != nil {
			return err
		}
		defer body.Close()
		got, err := io.ReadAll(body)
		if err == nil && string(got) != want {
			err = fmt.Errorf("got %d bytes that differ from the %d stored ones", len(got), len(want))
		}
		return err
	})
}
