package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// params holds the parameters of the experiment.
type params struct {
	seed       uint64
	topology   string        // name of a three-zone preset
	interval   time.Duration // interval between request pairs (one GET and one PUT)
	failAt     time.Duration // time at which the first zone fails
	recoverAt  time.Duration // time at which the first zone recovers
	duration   time.Duration
	objectSize int64
	seeds      int // number of runs in outages.csv, with consecutive seeds starting at seed
}

// defaultParams returns the parameters of the committed data.
func defaultParams() params {
	return params{
		seed:       1,
		topology:   "3dc-100ms",
		interval:   100 * time.Millisecond,
		failAt:     10 * time.Second,
		recoverAt:  20 * time.Second,
		duration:   30 * time.Second,
		objectSize: 256,
		seeds:      50,
	}
}

func main() {
	out := flag.String("out", "experiments/availability", "output `directory`")
	p := defaultParams()
	flag.Uint64Var(&p.seed, "seed", p.seed, "first `seed` of the simulator")
	flag.IntVar(&p.seeds, "seeds", p.seeds, "number of runs summarized in outages.csv")
	flag.Parse()
	if err := writeResults(*out, p); err != nil {
		fmt.Fprintln(os.Stderr, "availability:", err)
		os.Exit(1)
	}
}

func writeResults(dir string, p params) error {
	start := time.Now()
	runs, err := measureAll(p)
	if err != nil {
		return err
	}
	for name, text := range map[string][]byte{"data.csv": samplesCSV(runs[0]), "outages.csv": outagesCSV(runs)} {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o644); err != nil {
			return err
		}
	}
	fmt.Printf("%s: %d runs of %d requests in %.1f s\n", dir, len(runs), len(runs[0]), time.Since(start).Seconds())
	return nil
}
