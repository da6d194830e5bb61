package main

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"time"

	"granary/bench/parallel"
	"granary/core/store/table"
)

// params holds the parameters of the experiment.
type params struct {
	seed         uint64
	trials       int             // number of trials for each consistency level and writer delay
	writerDelays []time.Duration // extra delays from the writing node to the other zones
}

func defaultParams() params {
	p := params{seed: 1, trials: 1000}
	for _, ms := range []int{0, 25, 50, 100, 200, 400} {
		p.writerDelays = append(p.writerDelays, time.Duration(ms)*time.Millisecond)
	}
	return p
}

func main() {
	out := flag.String("out", "experiments/consistency/data.csv", "output `file`")
	p := defaultParams()
	flag.Uint64Var(&p.seed, "seed", p.seed, "`seed` of the simulator")
	flag.Parse()
	cells, err := measureAll(p)
	if err == nil {
		err = os.WriteFile(*out, resultsCSV(cells), 0o644)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "consistency:", err)
		os.Exit(1)
	}
}

// measureAll measures every consistency level at every writer delay. The combinations run in parallel, each
// in its own simulation.
func measureAll(p params) ([]levelResult, error) {
	var cells []levelResult
	for level := table.ReadAfterWrite; level <= table.Eventual; level++ {
		for _, slow := range p.writerDelays {
			cells = append(cells, levelResult{level: level, writerDelay: slow, trials: p.trials})
		}
	}
	return cells, parallel.PerCPU(len(cells), func(i int) error { return cells[i].measure(p.seed + uint64(i)) })
}

func resultsCSV(cells []levelResult) []byte {
	var b bytes.Buffer
	b.WriteString("level,slow_ms,trials,back,stale,rest_ms,first_ms,second_ms,put_ms\n")
	for _, c := range cells {
		fmt.Fprintf(&b, "%v,%d,%d,%d,%d,%.2f,%.2f,%.2f,%.2f\n", c.level, c.writerDelay.Milliseconds(), c.trials,
			c.nonMonotonic, c.stale, c.meanMillis(c.idle), c.meanMillis(c.first), c.meanMillis(c.second),
			c.meanMillis(c.put))
	}
	return b.Bytes()
}
