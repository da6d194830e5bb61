//go:build linux

package scale

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
	"granary/bench/parallel"
	"granary/bench/report"
)

const (
	pollInterval = 100 * time.Millisecond
	// progressTimeout is how long a node may take to begin a job.
	progressTimeout = 5 * time.Minute
	purgedCounter   = "granary_table_tombstones_removed_total"
	// probeBucket receives the PUTs whose latency is measured.
	probeBucket = "probe"
)

// counter reads the number of items that a job has completed.
type counter func(context.Context) (int64, error)

// sumOverNodes returns the sum of a metric over all nodes.
func (t *trial) sumOverNodes(metric string) counter {
	return func(ctx context.Context) (sum int64, err error) {
		for _, n := range t.cluster.Nodes {
			count, err := n.SumCounters(ctx, metric)
			if err != nil {
				return 0, err
			}
			sum += count
		}
		return sum, nil
	}
}

// awaitCount waits until a counter reaches want, and returns its value.
func awaitCount(ctx context.Context, read counter, want int64) (count int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, progressTimeout)
	defer cancel()
	err = cluster.Poll(ctx, pollInterval, func() (err error) {
		if count, err = read(ctx); err == nil && count < want {
			err = fmt.Errorf("the job has completed %d items, want %d", count, want)
		}
		return err
	})
	return count, err
}

// followJob follows a job that has just begun until it has completed total items, and returns the items
// completed and their rate per second.
//
// After the time limit, it stops at the job's next progress. Some counters advance only once per page, so
// stopping at the limit itself would understate the rate, and stopping at the progress before it would hide a
// stall.
func (t *trial) followJob(ctx context.Context, name string, read counter, total int64) (int64, float64, error) {
	var done int64
	var elapsed time.Duration
	follow := func() (err error) {
		for began := time.Now(); err == nil && done < total && elapsed < t.limit; elapsed = time.Since(began) {
			if err = harness.Sleep(ctx, pollInterval); err == nil {
				done, err = awaitCount(ctx, read, done+1)
			}
		}
		return err
	}
	var err error
	if t.hasClients() {
		err = t.measureSlowdown(name, follow)
	} else {
		err = follow()
	}
	if err != nil {
		return 0, 0, fmt.Errorf("%s: %w", name, err)
	}
	if done < total {
		t.Notef("the time limit ended %s at %d of %d", name, done, total)
	}
	return done, float64(done) / elapsed.Seconds(), nil
}

// probeLatency sends PUTs of 1 KiB through every node, one at a time, while work runs. It returns the median
// latency of each node.
func (t *trial) probeLatency(work func() error) ([]time.Duration, error) {
	medians := make([]time.Duration, len(t.cluster.Nodes))
	var finished atomic.Bool
	probed := make(chan error, 1)
	go func() {
		probed <- parallel.All(len(medians), func(node int) error {
			c := t.connectTo(node)
			defer c.Close()
			var latencies []time.Duration
			for len(latencies) == 0 || !finished.Load() {
				began := time.Now()
				if err := c.putObject(probeBucket, objectID(rand.Uint64()), 1<<10, ""); err != nil {
					return err
				}
				latencies = append(latencies, time.Since(began))
			}
			slices.Sort(latencies)
			medians[node] = latencies[len(latencies)/2]
			return nil
		})
	}()
	err := work()
	finished.Store(true)
	return medians, errors.Join(err, <-probed)
}

// measureSlowdown records the latency of PUTs during a job, for the node at which it grew the most.
func (t *trial) measureSlowdown(name string, work func() error) error {
	busy, err := t.probeLatency(work)
	if err != nil {
		return err
	}
	ratios := make([]float64, len(busy))
	for node := range busy {
		ratios[node] = busy[node].Seconds() / t.idlePuts[node].Seconds()
	}
	worst := slices.Index(ratios, slices.Max(ratios))
	t.record(name+", median PUT when idle, ms", report.Millis(t.idlePuts[worst]))
	t.record(name+", median PUT, ms", report.Millis(busy[worst]))
	t.record(name+putSlowdown, ratios[worst])
	return nil
}
