package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
)

// runOfflineScenario checks that the last node of a cluster serves the bucket that allows offline reads, and no
// other until the remaining nodes are declared lost.
func runOfflineScenario(ctx context.Context, s *testEnv) {
	s.printHeading("Offline reads")
	const (
		allowed = "photos"
		other   = "documents"
		key     = "a"
	)
	content := strings.Repeat("content ", 100_000)
	var c *cluster.Cluster
	var client *minio.Core
	started := s.runStep("three nodes store two buckets, of which one allows offline reads", func() (err error) {
		c, err = cluster.StartThreeNodes(ctx, cluster.Options{
			Binary: s.binary,
			Folder: filepath.Join(s.folder, "offline"),
		})
		if err == nil {
			client, err = c.S3Client(0)
		}
		for _, bucket := range []string{allowed, other} {
			if err == nil {
				err = client.MakeBucket(ctx, bucket, minio.MakeBucketOptions{})
			}
			if err == nil {
				_, err = client.Client.PutObject(ctx, bucket, key, strings.NewReader(content), int64(len(content)),
					minio.PutObjectOptions{})
			}
		}
		if err == nil {
			_, err = c.Nodes[0].RunCommand(ctx, "bucket", "offline-reads", allowed, "--max-age", "1h")
		}
		return err
	})
	if c != nil {
		defer c.Close()
	}
	if !started {
		return
	}
	s.runStep("with two nodes killed, the third serves that bucket and marks the response", func() error {
		if err := errors.Join(c.Nodes[1].Kill(ctx), c.Nodes[2].Kill(ctx)); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		return cluster.Poll(ctx, time.Second, func() error {
			return checkOfflineRead(ctx, client, allowed, key, content)
		})
	})
	s.runStep("it refuses the other bucket, listings and writes", func() error {
		_, _, _, read := client.GetObject(ctx, other, key, minio.GetObjectOptions{})
		_, list := client.ListObjectsV2(allowed, "", "", "", "", 10)
		write := client.RemoveObject(ctx, allowed, key, minio.RemoveObjectOptions{})
		for _, err := range []error{read, list, write} {
			if minio.ToErrorResponse(err).StatusCode != 503 {
				return fmt.Errorf("got %v, want status 503", err)
			}
		}
		return nil
	})
	s.runStep("after a restart and accept-loss of the two others, it serves the other bucket too", func() error {
		return checkLastNodeServes(ctx, c, client, other, key, content)
	})
}

func checkOfflineRead(ctx context.Context, client *minio.Core, bucket, key, want string) error {
	body, _, header, err := client.GetObject(ctx, bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	defer body.Close()
	got, err := io.ReadAll(body)
	if err == nil && (string(got) != want || header.Get("X-Granary-Offline") == "") {
		err = fmt.Errorf("got %d of %d bytes with headers %v", len(got), len(want), header)
	}
	return err
}
