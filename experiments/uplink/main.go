//go:build linux

// Command uplink measures real clusters behind slow uplinks with long queues: the time and the bytes of an
// upload, and the delay that it adds to the household's other traffic. It compares this build of granary with
// an earlier one, Garage and MinIO, and fails if this build misses a target. It must run as root. See README.md.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"granary/bench/cluster"
	"granary/bench/report"
	"granary/netsim/wan"
)

// Names of the systems in the data.
const (
	current = "granary"
	before  = "before"
	garage  = "garage"
	minIO   = "minio"
)

// system is a store under test.
type system struct{ name, binary string }

// experiment holds the options and results of one invocation.
type experiment struct {
	systems    []system
	wan        string // path of the binary
	only       []string
	rates      []int // of the sweep, in Mbit/s
	runs       int
	parallel   int
	idle       time.Duration
	congestion string
	keep       bool
	out        string

	mu      sync.Mutex
	results results
}

// trial is one run of a scenario, on a new cluster.
type trial struct {
	scenario
	system system
	mbit   int // rate of every zone's uplink
}

func main() {
	e, err := parseFlags()
	if err == nil {
		ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
		err = errors.Join(e.run(ctx), cluster.CheckPanics())
		stop()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "uplink:", err)
		os.Exit(1)
	}
}

func parseFlags() (e *experiment, err error) {
	e = &experiment{results: results{}}
	systems := []system{{name: current}, {name: before}, {name: garage}, {name: minIO}}
	flag.StringVar(&systems[0].binary, current, "bin/granary", "`binary` under test; empty omits it")
	flag.StringVar(&systems[1].binary, before, "", "earlier granary `binary` to compare with")
	flag.StringVar(&systems[2].binary, garage, "", "Garage 2 `binary` to compare with")
	flag.StringVar(&systems[3].binary, minIO, "", "MinIO `binary` to compare with, in all scenarios but repair")
	flag.StringVar(&e.wan, "wan", "bin/wan", "path of the `binary`")
	only := flag.String("only", "", "comma-separated `scenarios` to run, of "+strings.Join(scenarioNames(), ", ")+
		"; their results are only printed")
	rates := flag.String("rates", "5,50,100,300,1000", "uplink rates of the sweep, in `Mbit/s`")
	flag.IntVar(&e.runs, "runs", 3, "repetitions of the scenarios upload and sources")
	flag.IntVar(&e.parallel, "parallel", 2*runtime.NumCPU(),
		"clusters that run at the same time, on uplinks of up to 20 Mbit/s")
	flag.DurationVar(&e.idle, "idle", 90*time.Second, "duration of the idle scenario")
	flag.StringVar(&e.congestion, "congestion", "reno",
		"`name` of the nodes' TCP congestion control, from net.ipv4.tcp_allowed_congestion_control")
	flag.BoolVar(&e.keep, "keep", false, "keep data directories and logs")
	flag.StringVar(&e.out, "out", "experiments/uplink", "`directory` for the results of a complete run")
	ratio := flag.Float64("ratio", 0.5, "target for the time of the PUT relative to -before; 1.05 checks for a "+
		"regression")
	sourcesRatio := flag.Float64("sources-ratio", 0.25, "like -ratio, for the PUT of Go sources")
	flag.Parse()
	setLimitRelativeToBefore(putTime, *ratio)
	setLimitRelativeToBefore(sourcesSeconds, *sourcesRatio)
	if e.runs < 1 || e.parallel < 1 || e.idle <= 0 || flag.NArg() > 0 {
		return nil, errors.New("-runs, -parallel and -idle must be positive, and there are no arguments")
	}
	if e.only = scenarioNames(); *only != "" {
		e.only, e.out = strings.Split(*only, ","), ""
	}
	for _, name := range e.only {
		if !slices.Contains(scenarioNames(), name) {
			return nil, fmt.Errorf("unknown scenario %q: want one of %v", name, scenarioNames())
		}
	}
	for text := range strings.SplitSeq(*rates, ",") {
		rate, err := strconv.Atoi(text)
		if err != nil || rate < 1 {
			return nil, fmt.Errorf("rate %q: want a positive number of Mbit/s", text)
		}
		e.rates = append(e.rates, rate)
	}
	for _, s := range systems {
		if s.binary != "" {
			if s.binary, err = filepath.Abs(s.binary); err != nil {
				return nil, err
			}
			e.systems = append(e.systems, s)
		}
	}
	e.wan, err = filepath.Abs(e.wan)
	return e, err
}

// run runs all trials, prints and stores the results, and checks the targets. A failed trial does not stop
// the others, but keeps the results from being stored.
func (e *experiment) run(ctx context.Context) error {
	if err := wan.CheckPrivileges(); err != nil {
		return err
	}
	var slow, fast []trial
	for _, t := range e.listTrials() {
		if t.mbit <= homeMbit {
			slow = append(slow, t)
		} else {
			fast = append(fast, t)
		}
	}
	// A fast link needs all of the machine's CPUs.
	err := errors.Join(e.runTrials(ctx, slow, e.parallel), e.runTrials(ctx, fast, 1))
	tables, missed := e.results.format(e.systems)
	fmt.Print("\n", tables)
	if err == nil && e.out != "" {
		err = e.writeResults(ctx, tables)
	}
	if len(missed) > 0 {
		err = errors.Join(err, fmt.Errorf("missed targets: %s", strings.Join(missed, "; ")))
	}
	return err
}

func (e *experiment) listTrials() (trials []trial) {
	for _, s := range scenarios {
		rates := []int{s.mbit}
		switch {
		case !slices.Contains(e.only, s.name):
			continue
		case s.name == "sweep":
			rates = e.rates
		case s.name == "upload", s.name == "sources":
			rates = slices.Repeat(rates, e.runs)
		}
		for _, mbit := range rates {
			for _, system := range e.systems {
				if system.name != minIO || s.name != "repair" {
					trials = append(trials, trial{scenario: s, system: system, mbit: mbit})
				}
			}
		}
	}
	return trials
}

// runTrials runs the trials in order, at most limit at a time.
func (e *experiment) runTrials(ctx context.Context, trials []trial, limit int) error {
	errs, slots := make([]error, len(trials)), make(chan struct{}, limit)
	var running sync.WaitGroup
	for i, t := range trials {
		if slots <- struct{}{}; ctx.Err() != nil {
			break
		}
		running.Go(func() {
			defer func() { <-slots }()
			name := fmt.Sprintf("%s, %s, %d Mbit/s", t.name, t.system.name, t.mbit)
			values, err := e.runTrial(ctx, t)
			if err != nil {
				errs[i] = fmt.Errorf("%s: %w", name, err)
				fmt.Println(errs[i])
				return
			}
			fmt.Printf("%s: %v\n", name, values)
			e.mu.Lock()
			defer e.mu.Unlock()
			e.results.add(t.system.name, t.mbit, values)
		})
	}
	running.Wait()
	return errors.Join(append(errs, ctx.Err())...)
}

// trialTimeout bounds a trial, apart from its idle time.
const trialTimeout = 6 * time.Minute

func (e *experiment) runTrial(ctx context.Context, t trial) (_ values, err error) {
	ctx, cancel := context.WithTimeout(ctx, trialTimeout+e.idle)
	defer cancel()
	folder, err := os.MkdirTemp("", "granary-uplink-")
	if err != nil {
		return nil, err
	}
	defer func() {
		if e.keep {
			fmt.Printf("%s, %s: kept %s\n", t.name, t.system.name, folder)
			return
		}
		err = errors.Join(err, os.RemoveAll(folder))
	}()
	b, err := e.startTestbed(ctx, t, folder)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, b.close()) }()
	measured, err := t.measure(b, ctx)
	if err != nil {
		return nil, err
	}
	stats, err := b.network.Stats(false)
	measured[routerLateness] = report.Millis(stats.Errors.Quantile(990))
	return measured, err
}

func (e *experiment) writeResults(ctx context.Context, tables string) error {
	machine, err := report.DescribeMachine(ctx, os.TempDir())
	if err != nil {
		return err
	}
	page := "# Results of the uplink experiment\n\nWritten by `make uplink`; see [README.md](README.md).\n\n" +
		machine + "\n\nTCP congestion control: " + e.congestion + ".\n\n" + tables
	return errors.Join(e.results.writeCSV(filepath.Join(e.out, "data.csv")),
		os.WriteFile(filepath.Join(e.out, "results.md"), []byte(page), 0o644))
}
