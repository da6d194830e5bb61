package study

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"granary/bench/cluster"
)

// blockPatterns match the directories of blocks within a node's data directory, by type of system.
var blockPatterns = map[string]string{granary: "blocks*", garage: "data/[0-9a-f][0-9a-f]", minio: bucket}

func (p *processes) listBlockDirs(node *cluster.Node) []string {
	pattern := cmp.Or(blockPatterns[p.System.Type], "blocks")      // of a store of the testbed
	dirs, _ := filepath.Glob(filepath.Join(node.DataDir, pattern)) // the patterns are valid
	return dirs
}

func (p *processes) countStoredBytes() (total int64, err error) {
	addFile := func(_ string, info fs.FileInfo, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil // the node has just renamed or removed it
		}
		if err == nil && !info.IsDir() {
			total += info.Size()
		}
		return err
	}
	for _, node := range p.cluster.Nodes {
		for _, dir := range p.listBlockDirs(node) {
			err = errors.Join(err, filepath.Walk(dir, addFile))
		}
	}
	return total, err
}

// loseBlocks deletes the blocks of a node, and leaves granary stopped. Garage keeps running, because it repairs blocks
// only on command, and postpones those for which no peer is connected.
func (p *processes) loseBlocks(node *cluster.Node) (err error) {
	if p.System.Type == granary {
		err = node.Kill(p.ctx)
	}
	for _, dir := range p.listBlockDirs(node) {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	if p.System.Type == garage {
		_, repairErr := node.RunCommand(p.ctx, "repair", "--yes", "blocks")
		return errors.Join(err, repairErr)
	}
	// granary would take an empty directory in the old place for a disk that is not mounted.
	disk, mkdirErr := os.MkdirTemp(node.DataDir, "blocks-")
	node.Setenv("GRANARY_DATA_DISKS=" + disk)
	return errors.Join(err, mkdirErr)
}
