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

// experiment holds the options and results of one invocation.
type experiment struct {
	*cluster.Selection
	wan        string // path of the binary
	rates      []int  // of the sweep, in Mbit/s
	runs       int
	parallel   int
	idle       time.Duration
	congestion string
	keep       bool
	out        string

	putRatio, sourcesRatio float64 // see formatResults
	results                report.Results
}

// trial is one run of a scenario, on a new cluster.
type trial struct {
	scenario
	system report.System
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
	var names []string
	for _, s := range scenarios {
		names = append(names, s.name)
	}
	e = &experiment{Selection: cluster.SelectionFlags(flag.CommandLine, report.AllSystems, names)}
	cluster.ProgramFlag(flag.CommandLine, &e.wan, "wan", "bin/wan", "path of the `binary`")
	rates := flag.String("rates", "5,50,100,300,1000", "uplink rates of the sweep, in `Mbit/s`")
	flag.IntVar(&e.runs, "runs", 3, "repetitions of the scenarios upload and sources")
	flag.IntVar(&e.parallel, "parallel", 2*runtime.NumCPU(),
		"clusters that run at the same time, on uplinks of up to 20 Mbit/s")
	flag.DurationVar(&e.idle, "idle", 90*time.Second, "duration of the idle scenario")
	flag.StringVar(&e.congestion, "congestion", "reno",
		"`name` of the nodes' TCP congestion control, from net.ipv4.tcp_allowed_congestion_control")
	flag.BoolVar(&e.keep, "keep", false, "keep data directories and logs")
	flag.StringVar(&e.out, "out", "experiments/uplink", "`directory` for the results of a complete run")
	flag.Float64Var(&e.putRatio, "ratio", 0.5,
		"target for the time of the PUT relative to -before; 1.05 checks for a regression")
	flag.Float64Var(&e.sourcesRatio, "sources-ratio", 0.25, "like -ratio, for the PUT of Go sources")
	flag.Parse()
	if e.runs < 1 || e.parallel < 1 || e.idle <= 0 || flag.NArg() > 0 {
		return nil, errors.New("-runs, -parallel and -idle must be positive, and there are no arguments")
	}
	if len(e.Scenarios) < len(names) {
		e.out = ""
	}
	for text := range strings.SplitSeq(*rates, ",") {
		rate, err := strconv.Atoi(text)
		if err != nil || rate < 1 {
			return nil, fmt.Errorf("rate %q: want a positive number of Mbit/s", text)
		}
		e.rates = append(e.rates, rate)
	}
	return e, nil
}

// run runs all trials, prints and stores the results, and checks the targets. A failed trial does not stop
// the others, but keeps the results from being stored.
func (e *experiment) run(ctx context.Context) error {
	if err := wan.CheckPrivileges(); err != nil {
		return err
	}
	machine, err := report.DescribeMachine(ctx, os.TempDir())
	if err != nil {
		return err
	}
	report.Trial{Results: &e.results}.Notef("%s; TCP congestion control: %s", machine, e.congestion)

	var slow, fast []trial
	for _, t := range e.listTrials() {
		if t.mbit <= homeMbit {
			slow = append(slow, t)
		} else {
			fast = append(fast, t)
		}
	}
	// A fast link needs all of the machine's CPUs.
	err = errors.Join(e.runTrials(ctx, slow, e.parallel), e.runTrials(ctx, fast, 1))
	page, missed := formatResults(&e.results, e.putRatio, e.sourcesRatio)
	fmt.Print("\n", page)
	if err == nil && e.out != "" {
		err = errors.Join(e.results.Save(filepath.Join(e.out, "data.csv")),
			os.WriteFile(filepath.Join(e.out, "results.md"), []byte(page), 0o644))
	}
	return errors.Join(err, missed)
}

func (e *experiment) listTrials() (trials []trial) {
	for _, s := range scenarios {
		rates := []int{s.mbit}
		switch {
		case s.name == "sweep":
			rates = e.rates
		case s.name == "upload", s.name == "sources":
			rates = slices.Repeat(rates, e.runs)
		}
		for _, mbit := range rates {
			for _, system := range report.AllSystems {
				if e.Includes(s.name, system) && (system != report.MinIO || s.name != "repair") {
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
			err := cluster.WithTempFolder(e.keep, func(folder string) error { return e.runTrial(ctx, t, folder) })
			if err != nil {
				errs[i] = fmt.Errorf("%s, %s, %d Mbit/s: %w", t.name, t.system, t.mbit, err)
				fmt.Println(errs[i])
			}
		})
	}
	running.Wait()
	return errors.Join(append(errs, ctx.Err())...)
}

// trialTimeout bounds a trial, apart from its idle time.
const trialTimeout = 6 * time.Minute

func (e *experiment) runTrial(ctx context.Context, t trial, folder string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, trialTimeout+e.idle)
	defer cancel()
	b, err := e.startTestbed(ctx, t, folder)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.close()) }()
	measured, err := t.measure(b, ctx)
	if err != nil {
		return err
	}
	stats, err := b.network.Stats(false)
	measured[routerLateness] = report.Millis(stats.Errors.Quantile(990))
	report.Trial{Results: &e.results, Scenario: nameRate(t.mbit), System: t.system, Size: t.mbit}.RecordAll(measured)
	return err
}
