//go:build linux

package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/report"
	"granary/netsim"
	"granary/netsim/wan"
)

const bucket = "uplink"

// zones are the zones of a testbed. Each has one node, and clients use the first.
var zones = []string{"a", "b", "c"}

// testbed is a running cluster of three homes, with an empty bucket.
type testbed struct {
	*cluster.Cluster
	network  *cluster.Emulator
	internet wan.NodeInfo // the host that answers pings
	system   report.System
	mbit     int
	idle     time.Duration
	folder   string
	client   *minio.Core
}

//go:embed topology.toml
var topology []byte

func (e *experiment) startTestbed(ctx context.Context, t trial, folder string) (_ *testbed, err error) {
	b := &testbed{system: t.system, mbit: t.mbit, idle: e.idle, folder: folder}
	file := filepath.Join(folder, "topology.toml")
	if err := os.WriteFile(file, topology, 0o600); err != nil {
		return nil, err
	}
	b.network, err = cluster.StartEmulator(e.wan, file, "-sysctl", "net.ipv4.tcp_congestion_control="+e.congestion)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, b.close())
		}
	}()
	b.network.Places, b.internet = b.network.Places[:len(zones)], b.network.Places[len(zones)]
	for _, zone := range zones {
		if err := b.network.SetZoneRates(zone, netsim.BitRate(t.mbit)*1_000_000, 0); err != nil {
			return nil, err
		}
	}
	o := cluster.Options{Binary: *e.Binaries[t.system], Folder: folder}
	b.Cluster, err = b.network.StartSystem(ctx, t.system, o)
	if err != nil {
		return nil, err
	}
	if b.client, err = b.S3Client(0); err != nil {
		return nil, err
	}
	return b, b.client.MakeBucket(ctx, bucket, minio.MakeBucketOptions{})
}

func (t *testbed) close() (err error) {
	if t.Cluster != nil {
		err = t.Close()
	}
	return errors.Join(err, t.network.Shutdown())
}

func newContent(size int64) content.Content { return content.Content{ID: rand.Uint64(), Size: size} }

// put uploads an object in a single request, and returns the time that this took.
func (t *testbed) put(ctx context.Context, key string, c content.Content) (time.Duration, error) {
	return t.putBody(ctx, key, c.Reader(), c.Size)
}

func (t *testbed) putBody(ctx context.Context, key string, body io.Reader, size int64) (time.Duration, error) {
	began := time.Now()
	_, err := t.client.PutObject(ctx, bucket, key, body, size, "", "",
		minio.PutObjectOptions{DisableContentSha256: true})
	return time.Since(began), err
}

// store uploads an object, and waits until all nodes have it and the network is quiet.
func (t *testbed) store(ctx context.Context, key string, c content.Content) error {
	if _, err := t.put(ctx, key, c); err != nil {
		return err
	}
	if err := t.awaitCopies(ctx, c.Size); err != nil {
		return err
	}
	return t.awaitQuiet(ctx)
}

// countSent returns the bytes that the given zones send during f, with all headers and retransmissions.
func (t *testbed) countSent(zones []string, f func() error) (sent float64, err error) {
	start, err := t.network.Stats(false)
	if err != nil {
		return 0, err
	}
	if err := f(); err != nil {
		return 0, err
	}
	end, err := t.network.Stats(false)
	for _, zone := range zones {
		sent += float64(end.Zones[zone].Sent - start.Zones[zone].Sent)
	}
	return sent, err
}

// blockFolder returns the directory in which a node stores its blocks.
func (t *testbed) blockFolder(n *cluster.Node) string {
	switch t.system {
	case report.Garage:
		return filepath.Join(n.DataDir, "data")
	case report.MinIO:
		return filepath.Join(n.DataDir, bucket)
	}
	return filepath.Join(n.DataDir, "blocks")
}

// awaitCopies waits until every node stores its share of size bytes of incompressible content.
func (t *testbed) awaitCopies(ctx context.Context, size int64) error {
	if t.system == report.MinIO {
		size /= 2 // a fragment of the code 2+1
	}
	for _, n := range t.Nodes {
		if err := awaitFiles(ctx, t.blockFolder(n), size); err != nil {
			return err
		}
	}
	return nil
}

// storedBytes returns the total size of the block files of each node.
func (t *testbed) storedBytes() ([]int64, error) {
	sizes, errs := make([]int64, len(t.Nodes)), make([]error, len(t.Nodes))
	for i, n := range t.Nodes {
		sizes[i], errs[i] = sumFileSizes(t.blockFolder(n))
	}
	return sizes, errors.Join(errs...)
}

// awaitFiles waits until the files under folder have at least size bytes in total.
func awaitFiles(ctx context.Context, folder string, size int64) error {
	return cluster.Poll(ctx, 250*time.Millisecond, func() error {
		total, err := sumFileSizes(folder)
		if err == nil && total < size {
			err = fmt.Errorf("%s has %d of %d bytes", folder, total, size)
		}
		return err
	})
}

func sumFileSizes(folder string) (total int64, err error) {
	err = filepath.WalkDir(folder, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		if err == nil {
			total += info.Size()
		}
		return err
	})
	return total, err
}

// The network is quiet if all zones together send less than quietBytes in quietInterval.
const (
	quietInterval = 3 * time.Second
	quietBytes    = 100_000
)

// awaitQuiet waits until the network is quiet, so that deferred and redundant transfers are counted.
func (t *testbed) awaitQuiet(ctx context.Context) error {
	for {
		sent, err := t.countSent(zones, func() error { return sleep(ctx, quietInterval) })
		if err != nil || sent < quietBytes {
			return err
		}
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
