// Command years simulates five years of a cluster for each of some seeds. It prints the measurements of every year, and
// exits with 1 if the last year is larger or busier than the first.
package main

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"

	"granary/sim/internal/years"
	"granary/sim/sched"
)

func main() {
	var o years.Options
	first := flag.Int64("first", -1, "first seed; -1 picks a random seed")
	seeds := flag.Int64("seeds", 1, "number of seeds")
	verbose := flag.Bool("v", false, "print the nodes' log lines")
	flag.IntVar(&o.Years, "years", 5, "number of years")
	flag.IntVar(&o.Fortnights, "fortnights", years.FortnightsPerYear, "fortnights with clients in each year")
	flag.BoolVar(&o.DisableGC, "no-gc", false, "disable garbage collection, which must make the run fail")
	flag.Parse()
	if *first < 0 {
		*first = rand.Int64N(1e9)
	}
	if *verbose {
		o.Log = func(line sched.LogLine) { fmt.Println(line) }
	}

	status := 0
	for seed := *first; seed < *first+*seeds; seed++ {
		o.Seed = uint64(seed)
		fmt.Printf("seed %d\n", seed)
		report, err := years.Run(o)
		fmt.Print(report)
		failures := report.Growth()
		if err != nil {
			failures = append(failures, err.Error())
		}
		for _, failure := range failures {
			fmt.Printf("FAIL seed %d: %s\n", seed, failure)
			status = 1
		}
		if len(failures) == 0 {
			fmt.Printf("ok   seed %d\n", seed)
		}
	}
	os.Exit(status)
}
