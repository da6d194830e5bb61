//go:build linux

package harddisk

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/lights3"
)

// measureRebuiltDisk replaces the block disk of one of three nodes with the hard disk. Once the node has fetched its
// blocks, it measures a GET from a cold cache.
func (t *trial) measureRebuiltDisk(ctx context.Context) (err error) {
	if t.cluster, err = cluster.StartThreeNodes(ctx, t.options); err != nil {
		return err
	}
	err = errors.Join(t.cluster.WaitLayoutStable(ctx), t.sendOnce(lights3.Request{Method: "PUT", Path: bucketPath}))
	if err == nil {
		_, err = t.transferLargeObject("PUT", 0)
	}
	if err == nil {
		err = t.mountEmptyDisk(ctx, t.slowdown)
	}
	if err != nil {
		return err
	}

	node, blockDir := t.cluster.Nodes[0], filepath.Join(t.disk.Dir, "blocks")
	if err := errors.Join(os.Mkdir(blockDir, 0o700), node.ReplaceDisk(ctx, blockDir)); err != nil {
		return err
	}
	err = t.awaitJob(ctx, func() error {
		fetched, err := node.BlocksResynced(ctx)
		if err == nil && fetched < int64(t.largeMiB) {
			err = fmt.Errorf("the node has fetched %d of %d blocks", fetched, t.largeMiB)
		}
		return err
	})
	if err := errors.Join(err, node.Stop(ctx), t.disk.DropCache()); err != nil {
		return err
	}
	if _, err := node.Restart(ctx); err != nil {
		return err
	}
	if _, err := node.RunCommand(ctx, "job", "pause", "scrub"); err != nil {
		return err
	}
	return t.recordDiskWork(perMiB, func() (int, error) {
		path := objectPath(content.Content{ID: objectID(0), Size: int64(t.largeMiB) << 20})
		return t.largeMiB, t.sendOnce(lights3.Request{Method: "GET", Path: path, Sink: func(body io.Reader) error {
			// The other nodes were needed for the metadata. They would now serve the blocks for which the disk is slow.
			killErr := errors.Join(t.cluster.Nodes[1].Kill(ctx), t.cluster.Nodes[2].Kill(ctx))
			_, err := content.ReadAndVerify(body)
			return errors.Join(killErr, err)
		}})
	})
}
