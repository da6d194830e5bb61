// Command explore runs all small scenarios of one key on a simulated cluster; see package scenario.
//
//	explore                            run the default searches for 2, 3 and 4 replicas, taking turns
//	explore -search orders -replicas 2 select from messages, more-messages, orders, long-orders, random, stress
//	explore -search generated          interrupt the generated requests of the reference model, at each message
//	explore -cases 100 …               run a sample
//	explore -shard 2/8 …               run the second of eight shards
//	explore -from 5000 …               resume at the case that the last progress line names
//	explore -replay 'SETUP; STEP; …'   replay a scenario, given as text or as the name of a .txt file; -v adds the log
//
// It exits with 1 if any scenario fails. The commit, -search and -replicas determine the cases and their numbers.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"sync/atomic"

	"granary/prod/textfile"
	"granary/sim/check"
	"granary/sim/explore"
	"granary/sim/internal/enumerate"
	"granary/sim/scenario"
	"granary/sim/sched"
)

// progressInterval is the number of cases between two progress lines.
const progressInterval = 500

type flags struct {
	searches              string
	replicas              []int
	shard, shards         int
	from, cases, failures int
	workers               int
	replay, mutants       string
	verbose               bool
}

func main() {
	f := flags{replicas: scenario.DefaultReplicas, shard: 1, shards: 1}
	flag.StringVar(&f.searches, "search", strings.Join(scenario.DefaultSearches, ","), "comma-separated searches")
	flag.Func("replicas", "comma-separated numbers of replicas (default 2,3,4)", f.parseReplicas)
	flag.Func("shard", "run shard i of n, written as i/n", f.parseShard)
	flag.IntVar(&f.from, "from", 0, "number of the first case")
	flag.IntVar(&f.cases, "cases", 0, "number of cases, in all shards together; 0 means all")
	flag.IntVar(&f.failures, "failures", 10, "stop after this many failures")
	flag.IntVar(&f.workers, "workers", 0, "number of cases to run in parallel; 0 means one per processor")
	flag.StringVar(&f.replay, "replay", "", "replay this scenario, or the one in this .txt file")
	flag.StringVar(&f.mutants, "mutant", "", "comma-separated mutants to enable; see sim/cmd/mutants")
	flag.BoolVar(&f.verbose, "v", false, "print the log, the messages and the history (with -replay)")
	flag.Parse()
	debug.SetGCPercent(800) // a run keeps only a few megabytes alive
	if err := f.run(); err != nil {
		fmt.Fprintln(os.Stderr, "explore:", err)
		os.Exit(1)
	}
}

func (f *flags) parseReplicas(text string) error {
	f.replicas = nil
	for word := range strings.SplitSeq(text, ",") {
		n, err := strconv.Atoi(word)
		if err != nil {
			return err
		}
		f.replicas = append(f.replicas, n)
	}
	return nil
}

func (f *flags) parseShard(text string) error {
	_, err := fmt.Sscanf(text+"\n", "%d/%d\n", &f.shard, &f.shards)
	if err != nil || f.shard < 1 || f.shard > f.shards {
		return errors.New("want i/n, with i from 1 to n")
	}
	return nil
}

func (f *flags) run() error {
	switch {
	case flag.NArg() > 0:
		return fmt.Errorf("unexpected argument %q", flag.Arg(0))
	case f.from < 0 || f.cases < 0 || f.failures < 1:
		return errors.New("-from and -cases must not be negative, and -failures must be positive")
	case f.mutants != "" && !sched.MutantsBuilt:
		return errors.New("-mutant needs a build with mutants; see sim/cmd/mutants")
	case f.verbose && f.replay == "":
		return errors.New("-v needs -replay")
	}
	options := scenario.Options{Mutants: strings.Split(f.mutants, ",")}
	if f.replay != "" {
		return f.replayScenario(options)
	}

	search, err := scenario.NewSearch(strings.Split(f.searches, ","), f.replicas, options.Run)
	if err != nil {
		return err
	}
	if failed := f.runSearch(search, options.Run); failed > 0 {
		return fmt.Errorf("%d cases failed", failed)
	}
	return nil
}

// runSearch runs the selected cases of a search, and returns the number of those that failed.
func (f *flags) runSearch(search enumerate.Search, run enumerate.RunFunc) (failed int) {
	fmt.Println(search.Bounds)
	end := search.Size
	if f.cases > 0 {
		end = min(end, f.from+f.cases)
	}
	numbers := func(yield func(uint64) bool) {
		for n := f.from; n < end; n++ {
			if n%f.shards == f.shard-1 && !yield(uint64(n)) {
				return
			}
		}
	}

	type outcome struct {
		number uint64
		enumerate.Result
	}
	var runs atomic.Int64
	countedRun := func(s enumerate.Scenario) enumerate.Result { runs.Add(1); return run(s) }
	runCase := func(n uint64) outcome { return outcome{n, search.Case(int(n), countedRun)} }
	done := 0
	for o := range explore.RunSeeds(numbers, f.workers, runCase) {
		if done++; o.Failed() {
			fmt.Printf("\ncase %d failed:\n", o.number)
			if smallest, err := enumerate.Minimize(o.Scenario, run); err == nil {
				o.Result = run(smallest)
			}
			f.printFailure(o.Result)
			failed++
		}
		if done%progressInterval == 0 || failed == f.failures {
			fmt.Printf("%d cases done, %d failed; resume with -from %d\n", done, failed, o.number+1)
		}
		if failed == f.failures {
			break
		}
	}
	fmt.Printf("ran %d of %d cases in %d runs; %d failed\n", done, search.Size, runs.Load(), failed)
	return failed
}

func (f *flags) replayScenario(options scenario.Options) error {
	text := f.replay
	if strings.HasSuffix(text, ".txt") {
		content, err := textfile.Read(text, textfile.DocumentMax)
		if err != nil {
			return err
		}
		text = string(content)
	}
	s, err := enumerate.Parse(text)
	if err != nil {
		return err
	}
	if f.verbose {
		options.Log = func(line sched.LogLine) { fmt.Println(line) }
	}
	result := options.Run(s)
	switch unreached := result.Unreached(); {
	case result.Failed():
		f.printFailure(result)
		return errors.New("the scenario failed")
	case len(unreached) > 0:
		return fmt.Errorf("the message of step %q never arrived; -v lists those that did", unreached[0])
	}
	fmt.Println("the scenario passed")
	return nil
}

func (f *flags) printFailure(r enumerate.Result) {
	text := r.Scenario.String()
	fmt.Printf("\t%s\n", strings.ReplaceAll(text, "\n", "\n\t"))
	if r.Err != nil {
		fmt.Println(r.Err)
	}
	for _, v := range r.Violations {
		fmt.Println(v)
	}
	fmt.Print(check.SavePictures(r.Violations...))
	fmt.Printf("replay: go run ./sim/cmd/explore -replay '%s'", strings.ReplaceAll(text, "\n", "; "))
	if f.mutants != "" {
		fmt.Printf(" -mutant %q", f.mutants)
	}
	fmt.Print("\n\n")
}
