package main

import (
	"flag"
	"fmt"
	"os"
	"time"
)

// params holds the parameters of the experiment.
type params struct {
	seed    uint64
	zones   int // number of zones, each with one replica
	reads   int // number of reads for each combination of quorum sizes and jitter
	delay   time.Duration
	jitters []time.Duration
	sizes   []quorumSizes
}

// quorumSizes is a write quorum size paired with a read quorum size.
type quorumSizes struct{ write, read int }

// alwaysIntersect reports whether every read quorum intersects every write quorum.
func (q quorumSizes) alwaysIntersect(zones int) bool { return q.write+q.read > zones }

// defaultParams returns the parameters of the committed data: all quorum sizes for three replicas, 50 ms
// between zones, and jitter from zero to the full delay.
func defaultParams() params {
	p := params{seed: 1, zones: 3, reads: 10_000, delay: 50 * time.Millisecond}
	for _, ms := range []time.Duration{0, 1, 10, 20, 30, 40, 50} {
		p.jitters = append(p.jitters, ms*time.Millisecond)
	}
	p.sizes = allQuorumSizes(p.zones)
	return p
}

func allQuorumSizes(replicas int) (sizes []quorumSizes) {
	for w := 1; w <= replicas; w++ {
		for r := 1; r <= replicas; r++ {
			sizes = append(sizes, quorumSizes{w, r})
		}
	}
	return sizes
}

func main() {
	out := flag.String("out", "experiments/quorum/data.csv", "output `file`")
	p := defaultParams()
	flag.IntVar(&p.reads, "reads", p.reads, "reads for each pair of quorum sizes and jitter")
	flag.Uint64Var(&p.seed, "seed", p.seed, "`seed` of the simulator")
	flag.IntVar(&p.zones, "replicas", p.zones, "`number` of replicas, each in its own zone")
	pbs := flag.String("pbs", "", "instead, write the comparison with the PBS paper to this `file`")
	flag.Parse()
	if p.zones < 2 || p.zones > 9 || p.reads < 1 {
		fmt.Fprintf(os.Stderr, "quorum: -replicas %d -reads %d: want 2 to 9, and at least 1\n", p.zones, p.reads)
		os.Exit(2)
	}
	p.sizes = allQuorumSizes(p.zones)
	write := writeResults
	if *pbs != "" {
		write, out = writePBS, pbs
	}
	if err := write(*out, p); err != nil {
		fmt.Fprintln(os.Stderr, "quorum:", err)
		os.Exit(1)
	}
}

func writeResults(name string, p params) error {
	start := time.Now()
	results, err := measureAll(p)
	if err != nil {
		return err
	}
	if err := os.WriteFile(name, resultsCSV(p, results), 0o644); err != nil {
		return err
	}
	fmt.Printf("%s: %d cells of %d reads in %.1f s\n", name, len(results), p.reads, time.Since(start).Seconds())
	return nil
}
