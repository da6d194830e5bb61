package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"granary/bench/parallel"
	"granary/bench/s3lat"
	"granary/netsim"
)

// Sizes of objects, in bytes.
const (
	small  = 256
	medium = 1 << 20
	large  = 64 << 20
)

const (
	folder = "experiments/latency"
	// farTopology has a fourth zone, which contains the gateway, and bandwidth-limited links between all
	// zones.
	farTopology = "200mbit.toml"
	gateway     = "d1"
)

// loadTopology returns a preset topology, or one from a file in the experiment's directory.
func loadTopology(name string) (netsim.Topology, error) {
	return netsim.Load(name, func(string) ([]byte, error) {
		data, err := os.ReadFile(name) // tests run in this folder
		if errors.Is(err, os.ErrNotExist) {
			return os.ReadFile(filepath.Join(folder, name))
		}
		return data, err
	})
}

// latencyPlans returns the plans for data.csv: small and medium objects, with and without idle periods.
func latencyPlans(ops []s3lat.Operation) (all []s3lat.Plan) {
	for _, idle := range []time.Duration{0, 10 * time.Second} {
		for _, size := range []int64{small, medium} {
			all = append(all, s3lat.Plan{Count: 100, WarmUp: 10, Size: size, Idle: idle, Operations: ops})
		}
	}
	return all
}

// job produces one data file.
type job struct {
	name string
	make func(r *run) error
}

// run holds the state of one invocation.
type run struct {
	seed   uint64
	folder string
	slots  chan struct{} // semaphore that limits parallel simulations to the number of processors
}

func main() {
	r := &run{slots: make(chan struct{}, runtime.GOMAXPROCS(0))}
	flag.StringVar(&r.folder, "out", folder, "output `directory`")
	flag.Uint64Var(&r.seed, "seed", 1, "`seed` of the simulator")
	flag.Parse()
	if err := r.runJobs(); err != nil {
		fmt.Fprintln(os.Stderr, "latency:", err)
		os.Exit(1)
	}
}

// runJobs generates all data files.
func (r *run) runJobs() error {
	start := time.Now()
	jobs := []job{{"data.csv", (*run).measureOperations}, {"distance.csv", (*run).measureDistance},
		{"jitter.csv", (*run).measureJitter},
		{"large.csv", (*run).measureThroughput}}
	err := parallel.All(len(jobs), func(i int) error { return jobs[i].make(r) })
	fmt.Printf("finished in %.1f s\n", time.Since(start).Seconds())
	return err
}

// runSimulations calls f for 0 to n-1, with parallelism limited by slots. Each call is an independent
// simulation, so the order does not affect the results.
func (r *run) runSimulations(n int, f func(i int) error) error {
	return parallel.All(n, func(i int) error {
		r.slots <- struct{}{}
		defer func() { <-r.slots }()
		return f(i)
	})
}

// writeFile writes a data file to the output directory.
func (r *run) writeFile(name string, text []byte) error {
	return os.WriteFile(filepath.Join(r.folder, name), text, 0o644)
}
