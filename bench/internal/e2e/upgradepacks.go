package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"granary/bench/cluster"
)

// suitsPacks reports whether a path is on ext4 or XFS.
func suitsPacks(path string) bool {
	const ext4, xfs = 0xef53, 0x58465342
	var stat syscall.Statfs_t
	return syscall.Statfs(path, &stat) == nil && (stat.Type == ext4 || stat.Type == xfs)
}

// checkBlockFormats checks that every node has block files, and that it has packs exactly if it should.
func (c *populatedCluster) checkBlockFormats(isFinished bool) error {
	for _, n := range c.Nodes {
		blocks, err := n.StoredBlocks()
		if err != nil {
			return err
		}
		hasFiles := slices.ContainsFunc(blocks, func(b cluster.StoredBlock) bool { return b.Offset == 0 })
		hasRecords := slices.ContainsFunc(blocks, func(b cluster.StoredBlock) bool { return b.Offset > 0 })
		if want := isFinished && suitsPacks(n.DataDir); !hasFiles || hasRecords != want {
			return fmt.Errorf("%s has block files: %t, packs: %t; want true and %t", n.Name, hasFiles, hasRecords, want)
		}
	}
	return nil
}

// checkDiskRefused offers the DISK file of a node to an old version. That gets a new data directory, because it would
// refuse the node's own before it looks at any disk.
func (c *populatedCluster) checkDiskRefused(ctx context.Context, old cluster.Options) error {
	if !suitsPacks(c.Nodes[0].DataDir) {
		return nil
	}
	disk := filepath.Join(old.Folder, "moved-disk")
	marker, err := os.ReadFile(filepath.Join(c.Nodes[0].DataDir, "blocks", "DISK"))
	if err = errors.Join(err, os.Mkdir(disk, 0o700), os.WriteFile(disk+"/DISK", marker, 0o600)); err != nil {
		return err
	}
	old.Env = []string{"GRANARY_DATA_DIR=" + disk + "-data", "GRANARY_DATA_BLOCK_DIR=" + disk}
	_, err = cluster.RunStandalone(ctx, old, "server")
	return expectErrorText(err, `its format is "granary disk 3"`)
}
