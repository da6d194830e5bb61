// Package load implements "bench load", which measures one node and three nodes under load: server CPU time
// per operation, throughput, latency, memory and start-up time. Writes are durable, as they are by default.
// It also measures the speed of the simulator. The results are written as Markdown and CSV.
//
// With -before or -garage it alternates between several binaries and prints the ratios of their results.
package load

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"granary/bench/cluster"
	"granary/bench/harness"
	"granary/bench/report"
)

// plan is the size of the measurements.
type plan struct {
	perCell    time.Duration // the shortest duration of one measurement
	bigOps     int           // the most operations with objects of 64 MiB
	deletes    int           // the fewest deletions
	listedKeys int
	batches    int           // of 1,000 rows each, for the start on many rows
	idle       time.Duration // before the memory is read
	settle     time.Duration // for background work of writes that are answered
}

var (
	wholePlan = plan{perCell: 5 * time.Second, bigOps: 32, deletes: 200, listedKeys: 2000, batches: 1000,
		idle: 30 * time.Second, settle: 500 * time.Millisecond}
	quickPlan = plan{perCell: 400 * time.Millisecond, bigOps: 2, deletes: 30, listedKeys: 1100, batches: 10,
		idle: 2 * time.Second, settle: 100 * time.Millisecond}
)

// bench is one run.
type bench struct {
	plan
	harness  *harness.Harness
	binary   string
	unsigned bool // bodies are not covered by the signature
	only     string
	results  results

	counts []int // the numbers of concurrent clients

	cellsOnly bool // neither memory nor start-up
	garage    bool // the binary is Garage
}

// Main runs the load subcommand.
func Main(ctx context.Context, h *harness.Harness) (err error) {
	b := &bench{plan: wholePlan, harness: h, counts: []int{1, 16}}
	quick := h.Flags.Bool("quick", false, "measure for about a minute only, with rough results")
	h.GranaryFlag(&b.binary)
	h.ResultsFlag()
	h.Flags.StringVar(&b.only, "only", "", "measure only what contains one of these: three PUT 4 KiB,one GET")
	var before, garage string
	h.ProgramFlag(&before, "before", "", "`path` of an older granary binary to compare with")
	h.ProgramFlag(&garage, "garage", "", "`path` of a Garage 2 binary to compare with")
	rounds := h.Flags.Int("rounds", 3, "with -before or -garage: turns of each binary")
	clients := h.Flags.Int("clients", 0, "number of concurrent clients; 0: 1, then 16")
	perCell := h.Flags.Duration("time", 0, "duration of one measurement (5s)")
	h.Flags.BoolVar(&b.unsigned, "unsigned", false, "do not sign bodies")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	if *quick {
		b.plan = quickPlan
	}
	b.perCell = cmp.Or(*perCell, b.perCell)
	if *clients > 0 {
		b.counts = []int{*clients}
	}
	b.results.quick, b.results.machine = *quick, h.Machine
	if before != "" || garage != "" {
		return b.compare(ctx, before, garage, *rounds)
	}
	for _, part := range []func(context.Context) error{b.one, b.three, b.startUp, b.simulator} {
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

// one measures a single node.
func (b *bench) one(ctx context.Context) error {
	return b.store(ctx, "one", func(o cluster.Options) (*cluster.Cluster, error) {
		if b.garage {
			return startGarage(ctx, o, 1)
		}
		c, took, err := cluster.Dev(ctx, o)
		if err == nil {
			b.results.addFact("start-up of one node, new folder", "%.0f ms", report.Millis(took))
		}
		return c, err
	})
}

// three measures three nodes in three zones of this machine.
func (b *bench) three(ctx context.Context) error {
	return b.store(ctx, "three", func(o cluster.Options) (*cluster.Cluster, error) {
		if b.garage {
			return startGarage(ctx, o, 3)
		}
		return cluster.Three(ctx, o)
	})
}

func startGarage(ctx context.Context, o cluster.Options, nodes int) (*cluster.Cluster, error) {
	g, err := cluster.Garage(ctx, o, nodes)
	if err != nil {
		return nil, err
	}
	return &g.Cluster, nil
}

// starter starts a store.
type starter func(cluster.Options) (*cluster.Cluster, error)

// store measures everything on one store, and removes it.
func (b *bench) store(ctx context.Context, name string, start starter) error {
	if !b.wanted(name) {
		return nil
	}
	o := cluster.Options{Binary: b.binary, Folder: filepath.Join(b.harness.Dir, name)}
	c, err := start(o)
	if err != nil {
		return err
	}
	s := &store{bench: b, name: name, cluster: c}
	err = s.measureAll(ctx)
	return errors.Join(err, c.Close(), b.harness.Remove(o.Folder))
}
