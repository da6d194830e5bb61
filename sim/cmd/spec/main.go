// Command spec searches the protocol models in sim/spec with the model checker Spin. It needs spin and gcc, and runs
// from the repository root. sim/spec/README.md describes the models and their lists of searches.
//
//	go run ./sim/cmd/spec                             # the small searches of all models
//	go run ./sim/cmd/spec -all conditional            # all searches of one model
//	go run ./sim/cmd/spec -trace conditional/PROMISE  # the counterexample that shows why a rule is needed
//	go run ./sim/cmd/spec -off PROMISE                # the clean searches, without that rule
//
// The exit status is 1 unless every search has the result that its list expects.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

const modelDir = "sim/spec"

// options select the searches and change how they run.
type options struct {
	names   []string // each is MODEL or MODEL/SEARCH; empty selects all models
	all     bool     // include large searches that names does not list individually
	off     []string // rules to switch off
	set     []string // bounds to override, as NAME=VALUE
	trace   bool
	workers int
}

func main() {
	var o options
	appendTo := func(list *[]string) func(string) error {
		return func(value string) error {
			*list = append(*list, strings.Split(value, ",")...)
			return nil
		}
	}
	flag.BoolVar(&o.all, "all", false, "include the large searches")
	flag.Func("off", "run only clean searches, with these comma-separated `rules` switched off", appendTo(&o.off))
	flag.Func("set", "override `bounds`, as in REPLICAS=2,LOSSES=1", appendTo(&o.set))
	flag.BoolVar(&o.trace, "trace", false, "shorten each counterexample, and print its steps")
	flag.IntVar(&o.workers, "workers", runtime.NumCPU(), "number of searches that run at once")
	flag.Usage = func() {
		fmt.Fprintln(os.Stderr, "usage: spec [flags] [MODEL | MODEL/SEARCH | MODEL/RULE]...")
		flag.PrintDefaults()
	}
	flag.Parse()
	o.names = flag.Args()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Stdout, o)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "spec:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, w io.Writer, o options) error {
	models, err := loadModels(os.DirFS(modelDir))
	if err != nil {
		return fmt.Errorf("%s: %w", modelDir, err)
	}
	searches, err := selectSearches(models, o)
	if err != nil {
		return err
	}
	if err := checkTools(); err != nil {
		return err
	}

	began := time.Now()
	results := runSearches(ctx, w, searches, o)
	if err := ctx.Err(); err != nil {
		return err
	}
	return summarize(w, results, time.Since(began))
}

// selectSearches returns the searches that o asks for, with its changes to their bounds and rules.
func selectSearches(models []*model, o options) ([]search, error) {
	var selected []search
	for _, m := range models {
		for _, s := range m.searches {
			wanted := len(o.names) == 0 || slices.Contains(o.names, m.name)
			if !slices.Contains(o.names, s.String()) && (!wanted || (s.large && !o.all)) {
				continue
			}
			lacksRule := func(name string) bool { return !m.hasRule(name) }
			if len(o.off) > 0 && (s.kind != kindClean || slices.ContainsFunc(o.off, lacksRule)) {
				continue
			}

			s.off = slices.Concat(s.off, o.off)
			for _, bound := range o.set {
				if err := s.setBound(bound); err != nil {
					return nil, fmt.Errorf("%s: %w", s, err)
				}
			}
			selected = append(selected, s)
		}
	}

	for _, name := range o.names {
		if !slices.ContainsFunc(selected, func(s search) bool { return name == s.model.name || name == s.String() }) {
			return nil, fmt.Errorf("%s selects no search; see %s/*.searches", name, modelDir)
		}
	}
	if len(selected) == 0 {
		return nil, fmt.Errorf("no search is selected; run this from the root of the repository, and see %s/*.searches",
			modelDir)
	}
	return selected, nil
}

// runSearches runs the searches in parallel, and prints each result as soon as it is known.
func runSearches(ctx context.Context, w io.Writer, searches []search, o options) []result {
	// Complete searches take longest. They start first, so that none is left to run alone at the end.
	queue := make(chan search, len(searches))
	for _, k := range []kind{kindClean, kindIdle, kindBreak, kindFails} {
		for _, s := range searches {
			if s.kind == k {
				queue <- s
			}
		}
	}
	close(queue)

	var (
		workers sync.WaitGroup
		mu      sync.Mutex
		results []result
	)
	for range max(o.workers, 1) {
		workers.Go(func() {
			for s := range queue {
				r := verify(ctx, s, o.trace)
				if ctx.Err() != nil {
					return
				}
				mu.Lock()
				results = append(results, r)
				printResult(w, r, o.trace)
				mu.Unlock()
			}
		})
	}
	workers.Wait()
	return results
}

func printResult(w io.Writer, r result, withTrace bool) {
	status, outcome := "ok", "complete, no violation"
	if !r.isExpected() {
		status = "FAIL"
	}
	switch {
	case r.err != nil:
		outcome = r.err.Error()
	case r.violation != "":
		outcome = r.violation
	}
	fmt.Fprintf(w, "%-4s %-5s %s: %s (%d states, %.1f s)\n", status, r.search.kind, r.search, outcome, r.states,
		r.cpu.Seconds())
	fmt.Fprintf(w, "           %s\n", strings.Join(r.search.defines(), " "))

	if withTrace && r.violation != "" {
		fmt.Fprintf(w, "\n    %s\n\n", strings.Join(r.trace, "\n    "))
	}
}

// summarize prints the totals and the rules that no search needed. It returns an error if a result was unexpected.
func summarize(w io.Writer, results []result, elapsed time.Duration) error {
	var cpu time.Duration
	var failed, idle []string
	needed := map[string]bool{}
	for _, r := range results {
		cpu += r.cpu
		name := r.search.String()
		if !r.isExpected() {
			failed = append(failed, name)
		}
		if r.violation != "" {
			needed[name] = true
		} else if r.search.kind.omitsRule() && r.err == nil {
			idle = append(idle, name)
		}
	}

	fmt.Fprintf(w, "%d searches in %.0f s, with %.0f s of CPU time\n", len(results), elapsed.Seconds(), cpu.Seconds())
	idle = slices.DeleteFunc(idle, func(name string) bool { return needed[name] })
	if len(idle) > 0 {
		slices.Sort(idle)
		fmt.Fprintln(w, "switches that break nothing within their bounds:", strings.Join(slices.Compact(idle), " "))
	}
	if len(failed) > 0 {
		slices.Sort(failed)
		return errors.New("unexpected results: " + strings.Join(failed, " "))
	}
	return nil
}
