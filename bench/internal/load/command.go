// Package load implements "bench load", which measures one node and three nodes under load: server CPU time
// per operation, throughput, latency, memory and start-up time. Writes are durable, as they are by default.
// It also measures the speed of the simulator. The results are written as Markdown and CSV.
//
// With -before, -garage or -minio it alternates between several binaries and prints the ratios of their results.
package load

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/harness"
	"granary/bench/report"
)

// config sets the duration and size of the measurements.
type config struct {
	duration   time.Duration // minimum duration of one measurement
	bigOps     int           // maximum number of operations on 64 MiB objects
	deletes    int           // minimum number of deletions
	listedKeys int
	batches    int           // batches of 1,000 rows written before measuring startup
	idle       time.Duration // idle period before memory is sampled
	settle     time.Duration // pause for the background work of acknowledged writes to finish
}

var (
	fullConfig = config{duration: 5 * time.Second, bigOps: 32, deletes: 200, listedKeys: 2000, batches: 1000,
		idle: 30 * time.Second, settle: 500 * time.Millisecond}
	quickConfig = config{duration: 400 * time.Millisecond, bigOps: 2, deletes: 30, listedKeys: 1100, batches: 10,
		idle: 2 * time.Second, settle: 100 * time.Millisecond}
)

// benchmark holds the options and results of one run.
type benchmark struct {
	config
	harness  *harness.Harness
	binary   string
	unsigned bool // bodies are not covered by the signature
	only     string
	results  results

	concurrency []int // the numbers of concurrent clients

	workloadsOnly bool   // skip the memory and startup measurements
	system        system // the kind of binary
	sources       []byte // the archive from which compressible objects are cut
}

// Main runs the load subcommand.
func Main(ctx context.Context, h *harness.Harness) (err error) {
	b := &benchmark{config: fullConfig, harness: h, concurrency: []int{1, 16}}
	quick := h.Flags.Bool("quick", false, "measure for about a minute only, with rough results")
	h.GranaryFlag(&b.binary)
	h.ResultsFlag()
	h.Flags.StringVar(&b.only, "only", "", "measure only what contains one of these: three PUT 4 KiB,one GET")
	others := make([]string, len(comparedSystems))
	for i, s := range comparedSystems {
		h.ProgramFlag(&others[i], s.name, "", "`path` of the binary of "+s.title+", to compare with")
	}
	rounds := h.Flags.Int("rounds", 3, "in a comparison: turns of each binary")
	clients := h.Flags.Int("clients", 0, "number of concurrent clients; 0: 1, then 16")
	perCell := h.Flags.Duration("time", 0, "duration of one measurement (5s)")
	h.Flags.BoolVar(&b.unsigned, "unsigned", false, "do not sign bodies")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	if *quick {
		b.config = quickConfig
	}
	b.duration = cmp.Or(*perCell, b.duration)
	if *clients > 0 {
		b.concurrency = []int{*clients}
	}
	b.results.quick, b.results.machine = *quick, h.MachineInfo
	if b.sources, err = content.GoSources(ctx, sourcesSize); err != nil {
		return err
	}
	if strings.Join(others, "") != "" {
		return b.compareBinaries(ctx, others, *rounds)
	}
	for _, part := range []func(context.Context) error{b.measureOneNode, b.measureThreeNodes, b.measureStartup,
		b.measureSimulator} {
		if err := part(ctx); err != nil {
			return err
		}
	}
	if h.ResultsDir != "" {
		err = b.results.write(h.ResultsDir)
	}
	if n := b.results.failed; n > 0 {
		err = errors.Join(err, fmt.Errorf("%d operations failed", n))
	}
	return err
}

// measureOneNode measures a single node.
func (b *benchmark) measureOneNode(ctx context.Context) error {
	return b.measureCluster(ctx, "one", func(o cluster.Options) (*cluster.Cluster, error) {
		if b.system.start != nil {
			return b.system.start(ctx, o, 1)
		}
		c, took, err := cluster.StartDev(ctx, o)
		if err == nil {
			b.results.addMetric("start-up of one node, new folder", "%.0f ms", report.Millis(took))
		}
		return c, err
	})
}

// measureThreeNodes measures three nodes in three zones of this machine.
func (b *benchmark) measureThreeNodes(ctx context.Context) error {
	return b.measureCluster(ctx, "three", func(o cluster.Options) (*cluster.Cluster, error) {
		if b.system.start != nil {
			return b.system.start(ctx, o, 3)
		}
		return cluster.StartThreeNodes(ctx, o)
	})
}

// startClusterFunc starts a cluster to be measured.
type startClusterFunc func(cluster.Options) (*cluster.Cluster, error)

// measureCluster starts a cluster, runs all measurements on it, and removes it.
func (b *benchmark) measureCluster(ctx context.Context, name string, start startClusterFunc) error {
	if !b.isSelected(name) {
		return nil
	}
	o := cluster.Options{Binary: b.binary, Folder: filepath.Join(b.harness.Dir, name)}
	c, err := start(o)
	if err != nil {
		return err
	}
	s := &clusterBenchmark{benchmark: b, name: name, cluster: c}
	err = s.measureAll(ctx)
	return errors.Join(err, c.Close(), b.harness.RemoveUnlessKept(o.Folder))
}
