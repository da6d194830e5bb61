// Package rebuild implements "bench rebuild", which measures how fast a node of a real cluster restores
// missing data in three cases: it was offline during writes, it lost its only block disk, or it lost
// everything except its key.
//
// This package is not public API, and may change at any time.
package rebuild

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/harness"
	"granary/bench/parallel"
)

// Sizes of the written objects, in bytes.
const (
	largeSize = 8 << 20
	smallSize = 1 << 10
	blockSize = 1 << 20
)

// clients is the number of concurrent writers.
const clients = 8

// rebuildTimeout is the time limit for one rebuild.
const rebuildTimeout = 20 * time.Minute

// benchmark holds the cluster and options of one run.
type benchmark struct {
	c            *cluster.Cluster
	out          io.Writer
	large, small int // number of objects of each size
}

// Main runs the rebuild subcommand.
func Main(ctx context.Context, h *harness.Harness) (err error) {
	b := &benchmark{out: os.Stdout}
	var binary string
	h.GranaryFlag(&binary)
	h.Flags.IntVar(&b.large, "large", 64, "objects of 8 MiB")
	h.Flags.IntVar(&b.small, "small", 20_000, "objects of 1 KiB")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	if b.c, err = cluster.StartThreeNodes(ctx, cluster.Options{Binary: binary, Folder: h.Dir}); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.c.Close()) }()
	if _, err := b.c.Nodes[0].RunCommand(ctx, "bucket", "create", "load", "--owner", b.c.Key.ID); err != nil {
		return err
	}
	fmt.Fprintln(b.out, "| rebuild | rows | rows/s | blocks | MiB | s | MiB/s |")
	fmt.Fprintln(b.out, "|---|---|---|---|---|---|---|")
	disk := filepath.Join(h.Dir, "new disk")
	return errors.Join(b.measureCatchUp(ctx), b.measureLostDisk(ctx, disk), b.measureLostNode(ctx, disk))
}

// measureCatchUp writes objects while the third node is down, and measures how fast it catches up.
func (b *benchmark) measureCatchUp(ctx context.Context) error {
	late := b.c.Nodes[2]
	if err := late.Kill(ctx); err != nil {
		return err
	}
	if err := b.writeObjects(ctx); err != nil {
		return err
	}
	if _, err := late.Restart(ctx); err != nil {
		return err
	}
	return b.awaitRebuild(ctx, "after an absence", late, 0, b.rowCount())
}

// measureLostDisk replaces the third node's block directory with an empty one, and measures the resync.
func (b *benchmark) measureLostDisk(ctx context.Context, disk string) error {
	late := b.c.Nodes[2]
	if err := late.ReplaceDisk(ctx, disk); err != nil {
		return err
	}
	return b.awaitRebuild(ctx, "after the loss of the disk", late, 0, 0)
}

// measureLostNode wipes the third node except for its key, joins it again, and measures the rebuild.
func (b *benchmark) measureLostNode(ctx context.Context, disk string) error {
	late := b.c.Nodes[2]
	if err := errors.Join(late.Kill(ctx), os.RemoveAll(disk)); err != nil {
		return err
	}
	before, err := b.readProgress(ctx, late)
	if err != nil {
		return err
	}
	if err := b.c.WipeAndRejoin(ctx, late); err != nil {
		return err
	}
	return b.awaitRebuild(ctx, "after the loss of everything but its key", late, before.rows, b.rowCount())
}

// rowCount returns the number of table rows that writeObjects creates.
// each block adds a block reference row
func (b *benchmark) rowCount() int { return b.small + b.large + b.blockCount() }

// writeObjects writes all objects through the first node.
func (b *benchmark) writeObjects(ctx context.Context) error {
	client, err := b.c.S3Client(0)
	if err != nil {
		return err
	}
	return parallel.All(clients, func(w int) (err error) {
		data := make([]byte, largeSize)
		random := rand.NewChaCha8([32]byte{byte(w)})
		for i := w; i < b.large+b.small && err == nil; i += clients {
			size := smallSize
			if i < b.large {
				size = largeSize
			}
			random.Read(data[:size])
			key, body := fmt.Sprintf("%06d", i), bytes.NewReader(data[:size])
			_, err = client.PutObject(ctx, "load", key, body, int64(size), "", "", minio.PutObjectOptions{})
		}
		return err
	})
}

// blockCount returns the number of blocks that writeObjects creates.
func (b *benchmark) blockCount() int { return b.large * largeSize / blockSize }

// rebuildProgress counts the rows and blocks copied to a node.
type rebuildProgress struct {
	rows, blocks int64
}

// awaitRebuild waits until a node has received the given number of rows and all blocks, and prints the
// elapsed time. before is the value of the row counter at the start.
func (b *benchmark) awaitRebuild(ctx context.Context, what string, n *cluster.Node, before int64, rows int) error {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, rebuildTimeout)
	defer cancel()
	if _, err := n.RunCommand(ctx, "job", "speed", "resync", "0"); err != nil {
		return err
	}
	blocks := int64(b.blockCount())
	var rowsTook, blocksTook time.Duration
	for rowsTook == 0 || blocksTook == 0 {
		now, err := b.readProgress(ctx, n)
		if err != nil {
			return err
		}
		if rowsTook == 0 && now.rows-before >= int64(rows) {
			rowsTook = time.Since(began)
		}
		if blocksTook == 0 && now.blocks >= blocks {
			blocksTook = time.Since(began)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s: %d rows and %d of %d blocks after %v\n%s", what, now.rows-before,
				now.blocks, blocks, time.Since(began), n.LogTail(5))
		case <-time.After(50 * time.Millisecond):
		}
	}
	rate := "-"
	if rows > 0 {
		rate = fmt.Sprintf("%.0f", float64(rows)/rowsTook.Seconds())
	}
	mib := float64(blocks * blockSize >> 20)
	fmt.Fprintf(b.out, "| %s | %d | %s | %d | %.0f | %.1f | %.0f |\n", what, rows, rate, blocks, mib,
		blocksTook.Seconds(), mib/blocksTook.Seconds())
	return nil
}

// readProgress reads a node's rebuild progress from the metrics. The row count includes rows that it fetched
// and rows that other nodes sent.
func (b *benchmark) readProgress(ctx context.Context, late *cluster.Node) (p rebuildProgress, err error) {
	if p.rows, err = b.c.RowsCopiedTo(ctx, late); err == nil && late.Running() {
		p.blocks, err = late.BlocksResynced(ctx)
	}
	return p, err
}
