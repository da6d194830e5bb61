package main

import (
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"granary/bench/parallel"
	"granary/bench/s3lat"
	"granary/netsim"
	"granary/prod/textfile"
)

// Sizes of objects, in bytes.
const (
	smallSize  = 256
	mediumSize = 1 << 20
	largeSize  = 64 << 20
)

const (
	folder = "experiments/latency"
	// gatewayTopology has a fourth zone, which contains the gateway, and bandwidth-limited links between all
	// zones.
	gatewayTopology = "200mbit.toml"
	gateway         = "d1"
)

// loadTopology returns a preset topology, or one from a file in the experiment's directory.
func loadTopology(name string) (netsim.Topology, error) {
	return netsim.LoadTopology(name, func(string) ([]byte, error) {
		data, err := textfile.ReadList(name) // tests run in this folder
		if errors.Is(err, os.ErrNotExist) {
			return textfile.ReadList(filepath.Join(folder, name))
		}
		return data, err
	})
}

// latencyPlans returns the plans for data.csv: small and medium objects, with and without idle periods.
func latencyPlans(ops []s3lat.Operation) (all []s3lat.Plan) {
	for _, idle := range []time.Duration{0, 10 * time.Second} {
		for _, size := range []int64{smallSize, mediumSize} {
			all = append(all, s3lat.Plan{Count: 100, WarmUp: 10, Size: size, Idle: idle, Operations: ops})
		}
	}
	return all
}

// dataFileJob produces one data file.
type dataFileJob struct {
	name string
	make func(r *experiment) error
}

// experiment holds the state of one invocation.
type experiment struct {
	seed    uint64
	folder  string
	version string
	slots   chan struct{} // semaphore that limits parallel simulations to the number of processors
}

func main() {
	if err := run(os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "latency:", err)
		os.Exit(1)
	}
}

// run executes a command line, and prints the table of the talk's benchmark to out.
func run(args []string, out io.Writer) error {
	e := &experiment{slots: make(chan struct{}, runtime.GOMAXPROCS(0))}
	var p parameters
	flags := flag.NewFlagSet("latency", flag.ExitOnError)
	flags.StringVar(&p.rtt, "rtt", "", "round-trip `time` between zones (default 100ms)")
	flags.StringVar(&p.jitter, "jitter", "", "`time` by which a round trip may vary (default: a fifth of -rtt)")
	flags.StringVar(&p.replicas, "replicas", "", "`number` of replicas (default 3, or one per zone of -topology)")
	flags.StringVar(&p.topology, "topology", "", "netsim preset or `file` (default: one zone per replica)")
	all := flags.Bool("all", false, "measure all data of "+folder+", instead of only the talk's benchmark")
	flags.StringVar(&e.folder, "out", "bin/results", "output `directory`")
	flags.StringVar(&e.version, "version", "", "`version` of the source tree, which is stored with the results")
	flags.Uint64Var(&e.seed, "seed", 1, "`seed` of the simulator")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q; -h lists the flags", flags.Arg(0))
	}
	if *all && p != (parameters{}) {
		return errors.New("-all has fixed settings; omit -rtt, -jitter, -replicas and -topology")
	}
	s, err := p.parse()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(e.folder, 0o755); err != nil {
		return err
	}
	if *all {
		return errors.Join(e.writeFile("figures.toml", allFigures), e.runJobs())
	}
	return e.measureTalk(s, out)
}

// allFigures is copied to the output directory, so that the figures can be drawn wherever the data is.
//
//go:embed figures.toml
var allFigures []byte

// runJobs generates all data files.
func (e *experiment) runJobs() error {
	start := time.Now()
	jobs := []dataFileJob{{"data.csv", (*experiment).measureOperations},
		{"distance.csv", (*experiment).measureDistance},
		{"jitter.csv", (*experiment).measureJitter},
		{"large.csv", (*experiment).measureThroughput}}
	err := parallel.All(len(jobs), func(i int) error { return jobs[i].make(e) })
	fmt.Printf("finished in %.1f s\n", time.Since(start).Seconds())
	return err
}

// runSimulations calls f for 0 to n-1, with parallelism limited by slots. Each call is an independent
// simulation, so the order does not affect the results.
func (e *experiment) runSimulations(n int, f func(i int) error) error {
	return parallel.All(n, func(i int) error {
		e.slots <- struct{}{}
		defer func() { <-e.slots }()
		return f(i)
	})
}

// writeFile writes a data file to the output directory.
func (e *experiment) writeFile(name string, text []byte) error {
	return os.WriteFile(filepath.Join(e.folder, name), text, 0o644)
}
