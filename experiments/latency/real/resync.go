//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"granary/bench/cluster"
	"granary/bench/parallel"
	"granary/bench/s3lat"
)

const (
	// resyncMargin is the time by which a resync should outlast the round trips of a measurement.
	resyncMargin = 15 * time.Second
	// resyncTimeout is the maximum wait for a resync to fetch its next block.
	resyncTimeout = 20 * time.Second
	// fillSize is the size of the objects uploaded for the resync, and fillClients is the number of
	// concurrent uploaders.
	fillSize    = 16 << 20
	fillClients = 3
)

// runDuringResync runs f while the measured node fetches all its blocks from remote zones, so that requests and
// blocks share its connections. It returns an error unless blocks arrive both before and after f.
func (e *experiment) runDuringResync(ctx context.Context, w *testbed, m measurement, f func() error) error {
	round, err := s3lat.NearestZoneRTT(w.topology, m.node)
	if err != nil {
		return err
	}
	lasts := time.Duration((m.plan.Count+m.plan.WarmUp)*len(s3lat.BaseOperations))*round + resyncMargin
	const nodesPerSite = 2 // the nodes share their zone's replica of the data
	if err := w.uploadData(ctx, m.node, nodesPerSite*int(lasts.Seconds())*e.resyncSpeed<<20); err != nil {
		return err
	}
	n := w.cluster.Nodes[slices.IndexFunc(w.cluster.Nodes, func(n *cluster.Node) bool {
		return n.Name == m.node
	})]
	if err := e.replaceDisk(ctx, n); err != nil {
		return err
	}
	if err := w.cluster.WaitConnected(ctx); err != nil {
		return err
	}
	before, err := awaitNextBlock(ctx, n)
	if err != nil {
		return err
	}
	began := time.Now()
	if err := f(); err != nil {
		return err
	}
	after, err := awaitNextBlock(ctx, n)
	fmt.Printf("%s fetched %d MiB in %.0f s\n", n.Name, after-before, time.Since(began).Seconds())
	return err
}

// uploadData uploads at least the given number of bytes through a node.
func (t *testbed) uploadData(ctx context.Context, node string, bytes int) error {
	return parallel.All(fillClients, func(c int) error {
		store, err := t.newS3Client(node, fmt.Sprint("fill-", c))
		if err == nil {
			_, err = store.MakeBucket(ctx)
		}
		for at := c * fillSize; at < bytes && err == nil; at += fillClients * fillSize {
			_, err = store.Do(ctx, s3lat.PutObject, fmt.Sprint(at), fillSize)
		}
		return err
	})
}

// replaceDisk restarts a node with an empty block directory.
func (e *experiment) replaceDisk(ctx context.Context, n *cluster.Node) error {
	if err := n.ReplaceDisk(ctx, n.DataDir+"-new-disk"); err != nil {
		return err
	}
	_, err := n.RunCommand(ctx, "job", "throttle", "resync", fmt.Sprint(e.resyncSpeed<<20))
	return err
}

// awaitNextBlock waits until a node has fetched one more block, and returns how many it has fetched.
func awaitNextBlock(ctx context.Context, n *cluster.Node) (now int64, err error) {
	before, err := n.BlocksResynced(ctx)
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, resyncTimeout)
	defer cancel()
	err = cluster.Poll(ctx, 250*time.Millisecond, func() (err error) {
		if now, err = n.BlocksResynced(ctx); err == nil && now == before {
			err = fmt.Errorf("resync on %s stopped after %d blocks: repeat the measurement on an idle machine",
				n.Name, now)
		}
		return err
	})
	return now, err
}
