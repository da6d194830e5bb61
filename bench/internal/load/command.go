// Package load implements "bench load", which measures one node and three nodes under load: server CPU time
// per operation, throughput, latency, memory and start-up time. Writes are durable, as they are by default.
// It also measures the speed of the simulator. The results are written as Markdown and CSV.
//
// With -before, -garage or -minio it alternates between several binaries and prints the ratios of their results.
// MinIO runs both with and without TLS. The comparison with -before includes the traffic between the nodes.
package load

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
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
	fullConfig = config{
		duration:   5 * time.Second,
		bigOps:     32,
		deletes:    200,
		listedKeys: 2000,
		batches:    1000,
		idle:       30 * time.Second,
		settle:     500 * time.Millisecond,
	}
	quickConfig = config{
		duration:   400 * time.Millisecond,
		bigOps:     2,
		deletes:    30,
		listedKeys: 1100,
		batches:    10,
		idle:       2 * time.Second,
		settle:     100 * time.Millisecond,
	}
)

// benchmark holds the options and results of one run.
type benchmark struct {
	config
	harness   *harness.Harness
	binaries  map[report.System]*string
	unsigned  bool // bodies are not covered by the signature
	encrypted bool // granary encrypts at rest
	cheapCPU  bool // the servers run with cluster.CheapProcessor
	only      string
	results   *report.Results
	failed    error // the first failure of each workload

	concurrency []int // the numbers of concurrent clients

	workloadsOnly bool          // skip the memory and startup measurements
	system        report.System // the one that is being measured
	sources       []byte        // the archive from which compressible objects are cut
}

// Main runs the load subcommand.
func Main(ctx context.Context, h *harness.Harness) (err error) {
	b := &benchmark{
		config:      fullConfig,
		harness:     h,
		concurrency: []int{1, 16},
		system:      report.Current,
		results:     &report.Results{},
		binaries:    cluster.SelectionFlags(h.Flags, report.AllSystems, nil).Binaries,
	}
	quick := h.Flags.Bool("quick", false, "measure for about a minute only, with rough results")
	h.ResultsFlag()
	h.Flags.StringVar(&b.only, "only", "", "measure only what contains one of these: three PUT 4 KiB,one GET")
	rounds := h.Flags.Int("rounds", 3, "in a comparison: turns of each binary")
	clients := h.Flags.Int("clients", 0, "number of concurrent clients; 0: 1, then 16")
	perCell := h.Flags.Duration("time", 0, "duration of one measurement (5s)")
	h.Flags.BoolVar(&b.unsigned, "unsigned", false, "do not sign bodies")
	h.Flags.BoolVar(&b.encrypted, "encrypted", false, "enable granary's encryption at rest")
	h.Flags.BoolVar(&b.cheapCPU, "cheap-cpu", false, "switch off the AES and AVX instructions in servers written in Go")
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
	if b.sources, err = content.GoSources(ctx, sourcesSize); err != nil {
		return err
	}
	others := slices.DeleteFunc(slices.Clone(report.AllSystems[1:]), func(s report.System) bool {
		return *b.binaries[s] == ""
	})
	if slices.Contains(others, report.MinIO) {
		others = append(others, report.MinIOWithTLS)
		b.binaries[report.MinIOWithTLS] = b.binaries[report.MinIO]
	}
	if len(others) > 0 {
		return b.compareSystems(ctx, others, *rounds)
	}

	b.notef("machine", "%s", h.MachineInfo)
	b.notef("duration of a workload", "%v", b.duration)
	for _, part := range []func(context.Context) error{b.measureClusters, b.measureStartup, b.measureSimulator} {
		if err := part(ctx); err != nil {
			return err
		}
	}
	if h.ResultsDir != "" {
		err = b.results.Save(filepath.Join(h.ResultsDir, "load.csv"))
	}
	return errors.Join(err, h.WriteReport("load.md", formatPage(b.results, b.concurrency)), b.failed)
}

// measureClusters measures a single node, and then three nodes in three zones of this machine.
func (b *benchmark) measureClusters(ctx context.Context) error {
	return errors.Join(b.measureCluster(ctx, "one", 1), b.measureCluster(ctx, "three", 3))
}

// measureCluster starts a cluster, runs all measurements on it, and removes it.
func (b *benchmark) measureCluster(ctx context.Context, name string, nodes int) (err error) {
	if !b.isSelected(name) {
		return nil
	}
	o := cluster.Options{Binary: *b.binaries[b.system], Folder: filepath.Join(b.harness.Dir, name)}
	if b.cheapCPU {
		o.Env = append(o.Env, cluster.CheapProcessor)
	}
	if b.encrypted {
		if o, err = o.WithEncryption(o.Folder + ".key"); err != nil {
			return err
		}
	}
	s := &clusterBenchmark{benchmark: b, name: name}
	isGranary := b.system == report.Current || b.system == report.Before
	s.measuresTraffic = isGranary && nodes > 1 && *b.binaries[report.Before] != ""
	if nodes == 1 && isGranary {
		var took time.Duration
		s.cluster, took, err = cluster.StartDev(ctx, o)
		b.notef("start-up of one node, new folder", "%.0f ms", report.Millis(took))
	} else {
		s.cluster, err = cluster.StartSystem(ctx, b.system, o, nodes)
	}
	if err != nil {
		return err
	}
	return errors.Join(s.measureAll(ctx), s.cluster.Close(), b.harness.RemoveUnlessKept(o.Folder))
}
