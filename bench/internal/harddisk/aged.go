//go:build linux

package harddisk

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"

	"golang.org/x/sys/unix"
)

// levelBeforePacks matches the FORMAT file of a node that keeps each block in a file of its own.
var levelBeforePacks = regexp.MustCompile(`(?m)^level [12]$`)

// mountAgedDisk mounts a store with an empty bucket, whose disk has the directory or index entries of the given number
// of other blocks. MinIO has no such entries, because it keeps each object under its name.
func (t *trial) mountAgedDisk(ctx context.Context, blocks int) error {
	if !t.isGranary() {
		blocks = 0
	}
	return t.mountFilledDisk(ctx, fmt.Sprintf("aged-%d", blocks), func(ctx context.Context) error {
		root := filepath.Join(t.cluster.Nodes[0].DataDir, "blocks")
		if err := t.cluster.Stop(ctx); err != nil || blocks == 0 {
			return err
		}

		// The blocks have no records. A node ignores such blocks until its first scrub, two weeks later.
		t.Logf("adding %d blocks", blocks)
		format, err := os.ReadFile(filepath.Join(t.cluster.Nodes[0].DataDir, "FORMAT"))
		if err != nil {
			return err
		}
		if levelBeforePacks.Match(format) {
			return createEmptyBlockFiles(root, blocks)
		}
		if out, err := exec.CommandContext(ctx, t.fillDisk, root, fmt.Sprint(blocks)).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", t.fillDisk, err, out)
		}
		return nil
	})
}

// createEmptyBlockFiles adds files that are named like blocks to a disk in the format of version 0.2.
func createEmptyBlockFiles(root string, count int) error {
	for n := range uint64(count) {
		name := fmt.Sprintf("%x", sha256.Sum256(binary.BigEndian.AppendUint64(nil, n)))
		path := filepath.Join(root, "blocks", name[:2], name)
		if err := unix.Mknod(path, unix.S_IFREG|0o600, 0); err != nil {
			return fmt.Errorf("create %s: %w", path, err)
		}
	}
	return nil
}

// startAgedNode starts a node on a new aged disk.
func (t *trial) startAgedNode(ctx context.Context) (err error) {
	if err := errors.Join(t.unmountDisk(), t.mountAgedDisk(ctx, t.blocks)); err != nil {
		return err
	}
	_, err = t.restartCold(ctx)
	return err
}

// restartCleanly is like restartCold, but keeps the recovery from a crash out of the next measurement.
func (t *trial) restartCleanly(ctx context.Context) error {
	if err := t.cluster.Stop(ctx); err != nil {
		return err
	}
	_, err := t.restartCold(ctx)
	return err
}

// allocatedBytes restarts the node, and returns the space that was in use on the file system while it was stopped.
func (t *trial) allocatedBytes(ctx context.Context) (int64, error) {
	if err := errors.Join(t.cluster.Stop(ctx), t.disk.DropCache()); err != nil {
		return 0, err
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(t.disk.Dir, &fs); err != nil {
		return 0, err
	}
	_, err := t.restartCold(ctx)
	return int64(fs.Blocks-fs.Bfree) * fs.Bsize, err
}
