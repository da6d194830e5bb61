//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"granary/bench/cluster"
	"granary/bench/s3lat"
)

const (
	// resyncSpare is how much longer a resync should last than the round trips of a measurement.
	resyncSpare = 15 * time.Second
	// resyncWait bounds the wait for the next block of a resync.
	resyncWait = 20 * time.Second
	// fillSize is the size of the objects whose blocks are lost, and fillClients upload them at once.
	fillSize    = 16 << 20
	fillClients = 3
)

// duringResync runs f while the node of a measurement fetches all its blocks from the far sites. Requests and
// blocks then share its connections. It fails unless blocks come both before and after f.
func (r *run) duringResync(ctx context.Context, w *world, m measure, f func() error) error {
	round, err := s3lat.SiteRound(w.topology, m.node)
	if err != nil {
		return err
	}
	lasts := time.Duration((m.plan.Count+m.plan.Warm)*len(s3lat.Whole))*round + resyncSpare
	const nodesPerSite = 2 // they share the site's copy
	if err := w.fill(ctx, m.node, nodesPerSite*int(lasts.Seconds())*r.resyncSpeed<<20); err != nil {
		return err
	}
	n := w.cluster.Nodes[slices.IndexFunc(w.cluster.Nodes, func(n *cluster.Node) bool {
		return n.Name == m.node
	})]
	if err := r.replaceDisk(ctx, n); err != nil {
		return err
	}
	if err := w.cluster.WaitConnected(ctx); err != nil {
		return err
	}
	before, err := nextBlock(ctx, n)
	if err != nil {
		return err
	}
	began := time.Now()
	if err := f(); err != nil {
		return err
	}
	after, err := nextBlock(ctx, n)
	fmt.Printf("%s fetched %d MiB in %.0f s\n", n.Name, after-before, time.Since(began).Seconds())
	return err
}

// fill uploads at least so many bytes.
func (w *world) fill(ctx context.Context, node string, bytes int) error {
	var wait sync.WaitGroup
	errs := make([]error, fillClients)
	for c := range fillClients {
		wait.Go(func() {
			store, err := w.store(node, fmt.Sprint("fill-", c))
			if err == nil {
				_, err = store.MakeBucket(ctx)
			}
			for at := c * fillSize; at < bytes && err == nil; at += fillClients * fillSize {
				_, err = store.Do(ctx, s3lat.PutObject, fmt.Sprint(at), fillSize)
			}
			errs[c] = err
		})
	}
	wait.Wait()
	return errors.Join(errs...)
}

// replaceDisk starts a node again with an empty disk for blocks.
func (r *run) replaceDisk(ctx context.Context, n *cluster.Node) error {
	if err := n.ReplaceDisk(ctx, n.Data+"-new-disk"); err != nil {
		return err
	}
	_, err := n.Run(ctx, "job", "speed", "resync", fmt.Sprint(r.resyncSpeed<<20))
	return err
}

// nextBlock waits until a node has fetched one more block, and returns how many it has fetched.
func nextBlock(ctx context.Context, n *cluster.Node) (now int64, err error) {
	before, err := n.BlocksResynced(ctx)
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, resyncWait)
	defer cancel()
	err = cluster.Poll(ctx, 250*time.Millisecond, func() (err error) {
		if now, err = n.BlocksResynced(ctx); err == nil && now == before {
			err = fmt.Errorf("no resync runs at %s after %d blocks: measure on a quiet machine", n.Name, now)
		}
		return err
	})
	return now, err
}
