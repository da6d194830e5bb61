package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"granary/bench/parallel"
)

// params holds the parameters of the experiment.
type params struct {
	seed    uint64
	clients []int
	warmUp  time.Duration // initial period excluded from the results
	window  time.Duration // measurement period; a run with a failure measures a second one after it
	seeds   int           // number of runs per failure scenario
}

// defaultParams returns the parameters of the committed data.
func defaultParams() params {
	return params{
		seed:    1,
		clients: []int{1, 2, 4, 8, 16},
		warmUp:  3 * time.Second,
		window:  15 * time.Second,
		seeds:   3,
	}
}

func main() {
	out := flag.String("out", "experiments/conditions", "output `directory`")
	p := defaultParams()
	flag.Uint64Var(&p.seed, "seed", p.seed, "first `seed` of the simulator")
	flag.IntVar(&p.seeds, "seeds", p.seeds, "number of runs per failure scenario")
	flag.Parse()
	if err := writeResults(*out, p); err != nil {
		fmt.Fprintln(os.Stderr, "conditions:", err)
		os.Exit(1)
	}
}

func writeResults(dir string, p params) error {
	start := time.Now()
	faultFree, failing := p.contentionRuns(), p.failureRuns()
	if err := measureAll(slices.Concat(append(faultFree, failing...)...)); err != nil {
		return err
	}
	for name, text := range map[string][]byte{
		"data.csv":    contentionCSV(faultFree),
		"outages.csv": outagesCSV(failing),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o644); err != nil {
			return err
		}
	}
	fmt.Printf("%s: finished in %.1f s\n", dir, time.Since(start).Seconds())
	return nil
}

// measureAll executes the runs in parallel, each in its own simulation.
func measureAll(runs []*run) error {
	return parallel.PerCPU(len(runs), func(i int) error {
		if err := runs[i].measure(); err != nil {
			return fmt.Errorf("%v: %w", runs[i].runConfig, err)
		}
		return nil
	})
}
