// Command load measures real granary processes under load, on one node and on three: CPU time per operation
// of all server processes, throughput, latency, memory and start-up. It also measures the speed of the
// simulator. Writes are durable, as by default. The results go to a Markdown table and CSV files, with a
// description of the machine.
//
// With -before or -garage it measures several binaries in turns, and prints ratios.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"granary/bench/cluster"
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
	binary   string
	keep     bool   // keep data and logs at the end
	folder   string // for data
	unsigned bool   // bodies are not covered by the signature
	only     string
	results  results

	counts []int // the numbers of concurrent clients

	cellsOnly bool // neither memory nor start-up
	garage    bool // the binary is Garage
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "load:", err)
		os.Exit(1)
	}
}

func run() (err error) {
	b := &bench{plan: wholePlan, counts: []int{1, 16}}
	quick := flag.Bool("quick", false, "measure for about a minute only, with rough results")
	out := flag.String("out", "bench/results", "folder of the results; empty: only print them")
	parent := flag.String("folder", "",
		"folder for data, on the disk that is to be measured (the temporary folder)")
	flag.StringVar(&b.binary, "granary", "bin/granary", "path of the binary")
	flag.StringVar(&b.only, "only", "", "measure only what contains one of these: three PUT 4 KiB,one GET")
	before := flag.String("before", "", "path of an older binary: measure both in turns, and print ratios")
	garage := flag.String("garage", "", "path of Garage 2: measure both in turns, and print ratios")
	rounds := flag.Int("rounds", 3, "with -before or -garage: turns of each binary")
	clients := flag.Int("clients", 0, "number of concurrent clients; 0: 1, then 16")
	perCell := flag.Duration("time", 0, "duration of one measurement (5s)")
	flag.BoolVar(&b.keep, "keep", false, "keep data folders and logs")
	flag.BoolVar(&b.unsigned, "unsigned", false, "do not sign bodies")
	flag.Parse()
	if *quick {
		b.plan = quickPlan
	}
	b.perCell = cmp.Or(*perCell, b.perCell)
	if *clients > 0 {
		b.counts = []int{*clients}
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if b.binary, err = filepath.Abs(b.binary); err != nil {
		return err
	}
	if b.folder, err = os.MkdirTemp(*parent, "granary-load-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.remove(b.folder)) }()
	b.results.quick = *quick
	if b.results.machine, err = report.Machine(ctx, b.folder); err != nil {
		return err
	}
	fmt.Println(b.results.machine)
	if *before != "" || *garage != "" {
		return b.compare(ctx, *before, *garage, *rounds, *out)
	}
	for _, part := range []func(context.Context) error{b.one, b.three, b.startUp, b.simulator} {
		if err := part(ctx); err != nil {
			return err
		}
	}
	if *out != "" {
		err = b.results.write(*out)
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
	o := cluster.Options{Binary: b.binary, Folder: filepath.Join(b.folder, name)}
	c, err := start(o)
	if err != nil {
		return err
	}
	s := &store{bench: b, name: name, cluster: c}
	err = s.measureAll(ctx)
	return errors.Join(err, c.Close(), b.remove(o.Folder))
}

// remove removes a folder, unless everything is kept.
func (b *bench) remove(folder string) error {
	if b.keep {
		fmt.Println("kept:", folder)
		return nil
	}
	return os.RemoveAll(folder)
}
