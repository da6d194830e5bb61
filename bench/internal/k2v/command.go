// Package k2v implements "bench k2v", which measures the K2V endpoint of real processes: single inserts and
// reads, batches, a listing of 100,000 partition keys, and the memory use and wake-up latency of 1,000 polls
// on one partition. It writes k2v.md and k2v.csv to the results directory.
package k2v

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/core/api/k2v/client"
	"granary/core/s3/auth"
)

// config sets the duration and size of the measurements.
type config struct {
	duration   time.Duration // duration of a measurement
	partitions int
	polls      int
}

// benchmark holds the state for measuring one cluster.
type benchmark struct {
	config
	name    string
	cluster *cluster.Cluster
	clients []*client.Client // one for each node
	*results
}

// Main runs the k2v subcommand.
func Main(ctx context.Context, h *harness.Harness) (err error) {
	p := config{duration: 5 * time.Second, partitions: 100_000, polls: 1000}
	var binary string
	h.GranaryFlag(&binary)
	h.ResultsFlag()
	h.Flags.DurationVar(&p.duration, "time", p.duration, "of each measurement of inserts, reads and batches")
	h.Flags.IntVar(&p.partitions, "partitions", p.partitions, "partition keys that are listed")
	h.Flags.IntVar(&p.polls, "polls", p.polls, "polls at a time")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	var r results
	for _, nodes := range []string{"one", "three"} {
		o := cluster.Options{Binary: binary, Folder: filepath.Join(h.Dir, nodes)}
		var c *cluster.Cluster
		if nodes == "one" {
			c, _, err = cluster.StartDev(ctx, o)
		} else {
			c, err = cluster.StartThreeNodes(ctx, o)
		}
		if err != nil {
			return err
		}
		b := &benchmark{config: p, name: nodes, cluster: c, results: &r}
		if err := errors.Join(b.measureAll(ctx), c.Close()); err != nil {
			return err
		}
	}
	if h.ResultsDir == "" {
		return nil
	}
	return r.write(h)
}

const bucket = "load"

// measureAll runs all measurements on the cluster.
func (b *benchmark) measureAll(ctx context.Context) error {
	if _, err := b.cluster.Nodes[0].RunCommand(ctx, "bucket", "create", bucket, "--owner",
		b.cluster.Key.ID); err != nil {
		return err
	}
	transport := &http.Transport{MaxIdleConnsPerHost: 2 * b.polls}
	defer transport.CloseIdleConnections()
	for _, n := range b.cluster.Nodes {
		b.clients = append(b.clients, &client.Client{HTTP: &http.Client{Transport: transport},
			Endpoint: "http://" + n.K2V, Bucket: bucket, Region: cluster.Region,
			Key:    auth.KeyID(b.cluster.Key.ID),
			Secret: auth.Secret(b.cluster.Key.Secret), Now: time.Now})
	}
	for _, step := range []func(context.Context) error{b.measureItems, b.measureBatches, b.measureIndex,
		b.measurePolls} {
		if err := step(ctx); err != nil {
			return fmt.Errorf("%s: %w", b.name, err)
		}
	}
	return nil
}
