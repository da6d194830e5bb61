package e2e

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
)

// runLimitScenario checks that a configured upload limit is enforced and reported.
func runLimitScenario(ctx context.Context, s *testEnv) {
	s.printHeading("Bandwidth limits")
	const (
		bucket         = "limited"
		size           = 4 << 20
		bytesPerSecond = 2_000_000
	)
	var c *cluster.Cluster
	var client *minio.Core
	started := s.runStep("three nodes start with an upload limit and a timetable for downloads", func() (err error) {
		c, err = cluster.StartThreeNodes(ctx, cluster.Options{
			Binary: s.binary,
			Folder: filepath.Join(s.folder, "limit"),
			Env: []string{"GRANARY_PEERS_UPLOAD_LIMIT=16Mbit/s",
				"GRANARY_PEERS_DOWNLOAD_LIMIT=08:00,50Mbit/s 23:00,off"},
		})
		if err == nil {
			client, err = c.S3Client(0)
		}
		if err == nil {
			err = client.MakeBucket(ctx, bucket, minio.MakeBucketOptions{})
		}
		return err
	})
	if c != nil {
		defer c.Close()
	}
	if !started {
		return
	}
	s.runStep("an upload is no faster than the limit", func() error {
		content := make([]byte, size)
		rand.Read(content)
		start := time.Now()
		_, err := client.Client.PutObject(ctx, bucket, "a", bytes.NewReader(content), size, minio.PutObjectOptions{})
		if took, least := time.Since(start), size*time.Second/bytesPerSecond*9/10; err == nil && took < least {
			err = fmt.Errorf("it took %v, want at least %v", took, least)
		}
		return err
	})
	s.runStep("status shows the limits", func() error {
		out, err := c.Nodes[0].RunCommand(ctx, "status", "--details")
		for _, want := range []string{"upload 16.0 Mbit/s", "by the timetable 08:00,50Mbit/s 23:00,off"} {
			if err == nil && !strings.Contains(out, want) {
				err = fmt.Errorf("%q is missing from:\n%s", want, out)
			}
		}
		return err
	})
}
