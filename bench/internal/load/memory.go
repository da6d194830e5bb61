package load

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/report"
)

// measureIdleMemory leaves the cluster idle for a while and then records the memory of each process.
func (b *clusterBenchmark) measureIdleMemory(ctx context.Context, when string) error {
	fmt.Printf("%s: idle for %v\n", b.name, b.idle)
	select {
	case <-time.After(b.idle):
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	for _, n := range b.cluster.Nodes {
		u, err := n.Usage()
		if err != nil {
			return err
		}
		b.notef(fmt.Sprintf("memory of %s (%s), %s and %v idle", n.Name, b.name, when, b.idle),
			"%s resident (%s without mapped files), %s at most", formatMegabytes(u.RSS), formatMegabytes(u.Anon),
			formatMegabytes(u.PeakRSS))
	}
	return nil
}

func formatMegabytes(n int64) string { return fmt.Sprintf("%.0f MB", float64(n)/1e6) }

// measureUploadMemory records the peak memory while 16 clients each upload 64 MiB concurrently. The processes
// must have been idle until then.
func (b *clusterBenchmark) measureUploadMemory(ctx context.Context) error {
	err := b.runParallel(16, func(w int, client *minio.Core) error {
		return b.put(ctx, client, fmt.Sprintf("uploads/%d", w), bigObject)
	})
	if err != nil {
		return err
	}
	for _, n := range b.cluster.Nodes {
		u, err := n.Usage()
		if err != nil {
			return err
		}
		b.notef(fmt.Sprintf("memory of %s (%s), 16 uploads of 64 MiB at a time", n.Name, b.name),
			"%s at most (aim: 128 MB)", formatMegabytes(u.PeakRSS))
	}
	return nil
}

// measureStartup measures the startup time of an empty node, and of a node with many rows after SIGKILL.
func (b *benchmark) measureStartup(ctx context.Context) (err error) {
	if !b.isSelected("start-up") {
		return nil
	}
	o := cluster.Options{Binary: *b.binaries[b.system], Folder: filepath.Join(b.harness.Dir, "start")}
	c, _, err := cluster.StartDev(ctx, o)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close(), b.harness.RemoveUnlessKept(o.Folder)) }()
	if err := c.Stop(ctx); err != nil {
		return err
	}
	took, err := c.Nodes[0].Restart(ctx)
	if err != nil {
		return err
	}
	b.notef("start-up on an empty store", "%.0f ms", report.Millis(took))
	s := &clusterBenchmark{benchmark: b, name: "start-up", cluster: c}
	if err := s.writeTombstones(ctx); err != nil {
		return err
	}
	if err := c.Nodes[0].Kill(ctx); err != nil {
		return err
	}
	if took, err = c.Nodes[0].Restart(ctx); err != nil {
		return err
	}
	info, err := os.Stat(filepath.Join(c.Nodes[0].DataDir, "metadata.db"))
	if err != nil {
		return err
	}
	b.notef(fmt.Sprintf("start-up on %d rows after SIGKILL", b.batches*listPageSize),
		"%.0f ms (%s of metadata)", report.Millis(took), formatMegabytes(info.Size()))
	u, err := c.Nodes[0].Usage()
	b.notef("memory after that start", "%s resident (%s without mapped files)", formatMegabytes(u.RSS),
		formatMegabytes(u.Anon))
	return err
}

// writeTombstones creates rows quickly: deleting an absent key leaves a tombstone, and one request deletes
// 1,000 keys.
func (b *clusterBenchmark) writeTombstones(ctx context.Context) error {
	client, err := b.cluster.S3Client(0)
	if err != nil {
		return err
	}
	if err := client.MakeBucket(ctx, bucket, minio.MakeBucketOptions{}); err != nil {
		return err
	}
	b.clients = append(b.clients, client)
	var next atomic.Int64
	began := time.Now()
	err = b.runParallel(4, func(_ int, client *minio.Core) error {
		for i := next.Add(1) - 1; i < int64(b.batches) && ctx.Err() == nil; i = next.Add(1) - 1 {
			if err := deleteBatch(ctx, client, i); err != nil {
				return err
			}
		}
		return ctx.Err()
	})
	rows := float64(b.batches * listPageSize)
	b.notef("tombstones written by DeleteObjects", "%.0f a second",
		rows/time.Since(began).Seconds())
	return err
}

func deleteBatch(ctx context.Context, client *minio.Core, batch int64) error {
	objects := make(chan minio.ObjectInfo, listPageSize)
	for i := range listPageSize {
		objects <- minio.ObjectInfo{Key: fmt.Sprintf("row/%03d/%06d", i, batch)}
	}
	close(objects)
	for e := range client.RemoveObjects(ctx, bucket, objects, minio.RemoveObjectsOptions{}) {
		return fmt.Errorf("delete %s: %w", e.ObjectName, e.Err)
	}
	return nil
}
