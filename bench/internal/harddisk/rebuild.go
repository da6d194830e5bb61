//go:build linux

package harddisk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"granary/bench/cluster"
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

	// The other nodes would serve the blocks for which the disk is slow, but are needed for the quorum.
	for _, other := range t.cluster.Nodes[1:] {
		_, err := other.RunCommand(ctx, "job", "pause", "resync")
		packs, _ := filepath.Glob(filepath.Join(other.DataDir, "blocks", "packs", "*.pack"))
		for _, pack := range packs {
			err = errors.Join(err, os.Remove(pack))
		}
		if err != nil {
			return err
		}
	}
	return t.recordDiskWork(perMiB, func() (int, error) {
		_, err := t.transferLargeObject("GET", 0)
		return t.largeMiB, err
	})
}
