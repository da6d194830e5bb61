// Command search measures how much CPU time a simulation campaign needs to find a bug. It compares broad plans
// with swarm testing, on mutants that broad plans find late. README.md describes the method and the result.
//
//	go run ./sim/cmd/mutants -build
//	go run -tags mutants -overlay bin/_mutants/overlay.json ./experiments/search
//
// The command adds the measurements that data.csv lacks, so it can be interrupted, and then writes means.csv.
// Delete data.csv to measure everything again, which takes about an hour.
//
// With -defects, it instead compares the searches of "make explore" with campaigns, and writes defects-METHOD.csv.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"syscall"
	"time"

	"granary/sim/campaign"
	"granary/sim/sched"
)

// The two searches.
const (
	broad = "broad"
	swarm = "swarm"
)

// cpuLimit is the CPU time after which a search gives up.
const cpuLimit = 60 * time.Second

// firstSeeds are the seeds at which the searches start.
var firstSeeds = []uint64{100_000, 200_000, 300_000}

func main() {
	out := flag.String("out", "experiments/search", "output `directory`")
	only := flag.String("only", "", "run only the trials whose line of output starts with this `text`")
	defects := flag.Bool("defects", false, "compare the searches of small cases with campaigns, on past defects")
	flag.Parse()
	debug.SetGCPercent(400) // as in sim/cmd/sim
	run := compareCampaigns
	if *defects {
		run = compareOnDefects
	}
	err := errors.New("this build has no mutants; see go doc ./experiments/search")
	if sched.MutantsBuilt {
		err = run(*out, *only)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "search:", err)
		os.Exit(1)
	}
}

func compareCampaigns(dir, only string) error {
	data := filepath.Join(dir, "data.csv")
	done, err := readResults(data)
	if err != nil {
		return err
	}
	for _, t := range allTrials() {
		if _, measured := done[t]; measured || !strings.HasPrefix(t.String(), only) {
			continue
		}
		r := t.search()
		fmt.Printf("%v: %.1f s, %d seeds, %s\n", t, r.cpu.Seconds(), r.seeds, r.failure)
		done[t] = r
		if err := os.WriteFile(data, done.dataCSV(), 0o644); err != nil {
			return err
		}
	}
	fmt.Print(string(done.meansCSV()))
	return os.WriteFile(filepath.Join(dir, "means.csv"), done.meansCSV(), 0o644)
}

// search runs consecutive seeds until one fails because of the mutant, or until cpuLimit.
func (t trial) search() (r result) {
	o := campaign.Options{Swarm: t.method == swarm, Mutants: []string{t.mutant}}
	for seed := t.firstSeed; r.cpu < cpuLimit; seed++ {
		before := processCPUTime()
		run := campaign.RunSeed(seed, o)
		r.cpu += processCPUTime() - before
		r.seeds++
		if !run.Failed() || r.cpu > cpuLimit {
			continue
		}
		if campaign.RunSeed(seed, campaign.Options{Swarm: o.Swarm}).Failed() {
			fmt.Printf("seed %d of the %s search also fails without a mutant\n", seed, t.method)
			continue
		}
		if r.failure = "error"; len(run.Violations) > 0 {
			r.failure = string(run.Violations[0].Kind)
		}
		return r
	}
	r.cpu = cpuLimit
	return r
}

// processCPUTime returns the user and system time of all threads, including the garbage collector's.
func processCPUTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		panic(err) // unreachable: the arguments are valid
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
