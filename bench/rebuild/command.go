// Package rebuild implements "bench rebuild", which measures how fast a node of a real cluster restores
// missing data in three cases: it was offline during writes, it lost its only block disk, or it lost
// everything except its key.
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
	"sync"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/harness"
)

// Sizes of the written objects, in bytes.
const (
	largeSize = 8 << 20
	smallSize = 1 << 10
	blockSize = 1 << 20
)

// clients is the number of concurrent writers.
const clients = 8

// rebuildMax bounds one rebuild.
const rebuildMax = 20 * time.Minute

// bench is one run.
type bench struct {
	c            *cluster.Cluster
	out          io.Writer
	large, small int // objects
}

// Main runs the rebuild subcommand.
func Main(ctx context.Context, h *harness.Harness) (err error) {
	b := &bench{out: os.Stdout}
	var binary string
	h.GranaryFlag(&binary)
	h.Flags.IntVar(&b.large, "large", 64, "objects of 8 MiB")
	h.Flags.IntVar(&b.small, "small", 20_000, "objects of 1 KiB")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	if b.c, err = cluster.Three(ctx, cluster.Options{Binary: binary, Folder: h.Dir}); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.c.Close()) }()
	if _, err := b.c.Nodes[0].Run(ctx, "bucket", "create", "load", "--owner", b.c.Key.ID); err != nil {
		return err
	}
	fmt.Fprintln(b.out, "| rebuild | rows | rows/s | blocks | MiB | s | MiB/s |")
	fmt.Fprintln(b.out, "|---|---|---|---|---|---|---|")
	disk := filepath.Join(h.Dir, "new disk")
	return errors.Join(b.absence(ctx), b.lostDisk(ctx, disk), b.lostNode(ctx, disk))
}

// absence writes while the third node is down, and measures how it catches up.
func (b *bench) absence(ctx context.Context) error {
	late := b.c.Nodes[2]
	if err := late.Kill(ctx); err != nil {
		return err
	}
	if err := b.fill(ctx); err != nil {
		return err
	}
	if _, err := late.Restart(ctx); err != nil {
		return err
	}
	return b.measure(ctx, "after an absence", late, 0, b.rows())
}

// lostDisk replaces the third node's disk for blocks by an empty one.
func (b *bench) lostDisk(ctx context.Context, disk string) error {
	late := b.c.Nodes[2]
	if err := late.ReplaceDisk(ctx, disk); err != nil {
		return err
	}
	return b.measure(ctx, "after the loss of the disk", late, 0, 0)
}

// lostNode deletes everything of the third node but its key, and lets it join again.
func (b *bench) lostNode(ctx context.Context, disk string) error {
	late := b.c.Nodes[2]
	if err := errors.Join(late.Kill(ctx), os.RemoveAll(disk)); err != nil {
		return err
	}
	before, err := b.ask(ctx, late)
	if err != nil {
		return err
	}
	if err := b.c.Rejoin(ctx, late); err != nil {
		return err
	}
	return b.measure(ctx, "after the loss of everything but its key", late, before.rows, b.rows())
}

// rows returns the number of rows that fill writes.
func (b *bench) rows() int { return b.small + b.large + b.blocks() } // each block has a reference

// fill writes all objects through the first node.
func (b *bench) fill(ctx context.Context) error {
	client, err := b.c.Client(0)
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	errs := make([]error, clients)
	for w := range clients {
		wg.Go(func() {
			data := make([]byte, largeSize)
			random := rand.NewChaCha8([32]byte{byte(w)})
			for i := w; i < b.large+b.small && errs[w] == nil; i += clients {
				size := smallSize
				if i < b.large {
					size = largeSize
				}
				random.Read(data[:size])
				key, body := fmt.Sprintf("%06d", i), bytes.NewReader(data[:size])
				_, errs[w] = client.PutObject(ctx, "load", key, body, int64(size), "", "",
					minio.PutObjectOptions{})
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// blocks returns the number of blocks that fill writes.
func (b *bench) blocks() int { return b.large * largeSize / blockSize }

// progress is what a node has copied.
type progress struct {
	rows, blocks int64
}

// measure waits until a node has copied that many rows, and all blocks, and prints how long it took. before
// is the number of rows that were counted at the start.
func (b *bench) measure(ctx context.Context, what string, n *cluster.Node, before int64, rows int) error {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, rebuildMax)
	defer cancel()
	if _, err := n.Run(ctx, "job", "speed", "resync", "0"); err != nil {
		return err
	}
	blocks := int64(b.blocks())
	var rowsTook, blocksTook time.Duration
	for rowsTook == 0 || blocksTook == 0 {
		now, err := b.ask(ctx, n)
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

// ask reads the progress of a node from metrics: rows that it fetched, and rows that the others sent to it.
func (b *bench) ask(ctx context.Context, late *cluster.Node) (p progress, err error) {
	if p.rows, err = b.c.RowsCopiedTo(ctx, late); err == nil && late.Up() {
		p.blocks, err = late.BlocksResynced(ctx)
	}
	return p, err
}
