package e2e

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
)

// runErasureScenario stores an object as fragments, and reads it without one zone. "make crash" has the longer
// tests of erasure coding.
func runErasureScenario(ctx context.Context, s *testEnv) {
	s.printHeading("Erasure coding with 2+1")
	var c *cluster.Cluster
	var clients []*minio.Core
	if !s.runStep("three nodes serve", func() (err error) {
		c, err = cluster.StartThreeNodes(ctx, cluster.Options{
			Binary: s.binary,
			Folder: filepath.Join(s.folder, "erasure"),
			Env:    []string{"GRANARY_GC_MAX_REQUEST_DURATION=1m"},
		})
		return err
	}) {
		return
	}
	defer c.Close()
	const bucket = "coded"
	before, during := content.Content{ID: 1, Size: 4<<20 + 1}, content.Content{ID: 2, Size: 4<<20 + 1}
	put := func(key string, v content.Content) error {
		_, err := clients[0].PutObject(ctx, bucket, key, v.Reader(), v.Size, "", "", minio.PutObjectOptions{})
		return err
	}
	_ = s.runStep("the layout gets a code, and a bucket the coded class", func() (err error) {
		if clients, err = allClients(c); err != nil {
			return err
		}
		return errors.Join(clients[0].MakeBucket(ctx, bucket, minio.MakeBucketOptions{}), c.EnableErasureCode(ctx),
			c.SetCodedClass(ctx, bucket))
	}) && s.runStep("each node stores half of an object", func() error {
		if err := put("before", before); err != nil {
			return err
		}
		return c.WaitFragments(ctx, cluster.FullBlocks(before.Bytes()), time.Minute)
	}) && s.runStep("without one zone, objects are still read and written", func() error {
		return errors.Join(c.Nodes[2].Kill(ctx), expectObject(ctx, clients[1], bucket, "before", before),
			put("during", during), expectObject(ctx, clients[1], bucket, "during", during))
	})
}
