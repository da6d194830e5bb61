//go:build linux

// Command real measures the request latency of real granary, Garage and MinIO processes. They run on the
// local machine, in network namespaces (netsim/wan) that emulate three zones with 100 ms round trips. The
// command adds its rows to the experiment's data and updates the tables in README.md. It must run as root.
//
// The network and the nodes are child processes that exit with the command, however it ends.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"granary/bench/cluster"
	"granary/bench/report"
	"granary/bench/s3lat"
	"granary/netsim/wan"
)

// experiment holds the options and results of one invocation.
type experiment struct {
	programs    map[report.System]cluster.Program // the systems to measure
	wan         string                            // path of the binary
	count       int                               // requests per operation
	idleCount   int                               // requests per operation in the measurements with idle periods
	bigCount    int                               // requests per operation on the largest objects
	idle        time.Duration
	attempts    int // maximum attempts per measurement when the network emulation is inaccurate
	congestion  string
	queue       time.Duration // maximum queueing delay of a link; packets that would wait longer are dropped
	resyncSpeed int           // MiB/s
	only        regexp.Regexp
	keep        bool
	rows        []s3lat.Row
	discarded   []string // names of measurements discarded because the emulation was inaccurate
	machine     string
}

func main() {
	if err := errors.Join(realMain(), cluster.CheckPanics()); err != nil {
		fmt.Fprintln(os.Stderr, "real:", err)
		os.Exit(1)
	}
}

func realMain() (err error) {
	r := &experiment{}
	binaries := cluster.SelectionFlags(flag.CommandLine, report.AllSystems, nil).Binaries
	garageVersion := flag.String("garage-version", "", "`version` of a Garage binary that reports only a commit")
	cluster.ProgramFlag(flag.CommandLine, &r.wan, "wan", "bin/wan", "path of the `binary`")
	flag.IntVar(&r.count, "n", 100, "requests per operation")
	flag.IntVar(&r.idleCount, "rest-n", 5, "requests per operation in the measurements with idle periods")
	flag.IntVar(&r.bigCount, "big-n", 5, "requests per operation on 64 MiB objects")
	flag.DurationVar(&r.idle, "rest", 10*time.Second, "idle period before each request counted by -rest-n")
	flag.IntVar(&r.attempts, "attempts", 3, "maximum attempts per measurement when the network emulation is "+
		"inaccurate")
	flag.StringVar(&r.congestion, "congestion", "",
		"`name` of a TCP congestion control that namespaces may select; its results are stored in separate rows")
	flag.DurationVar(&r.queue, "queue", 100*time.Millisecond, "maximum queueing delay of a link")
	flag.IntVar(&r.resyncSpeed, "resync-speed", 8, "resync rate limit in MiB/s; a higher limit needs more test data")
	flag.TextVar(&r.only, "only", regexp.MustCompile("^"+talkScenario),
		"run the measurements whose names match this `regexp`; a dot selects all")
	rounds := flag.Int("rounds", 3, "with -before: turns of each binary; the results are only printed")
	flag.BoolVar(&r.keep, "keep", false, "keep data directories and logs")
	out := flag.String("out", "experiments/latency", "`directory` of the experiment; if empty, results are only "+
		"printed")
	flag.Parse()
	if err := wan.CheckPrivileges(); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if r.programs, err = cluster.IdentifyPrograms(ctx, binaries, *garageVersion); err != nil {
		return err
	}
	if _, ok := r.programs[report.Before]; ok {
		return r.compareBuilds(ctx, *rounds)
	}
	if r.machine, err = report.DescribeMachine(ctx, os.TempDir()); err != nil {
		return err
	}
	err = r.runScenarios(ctx)
	fmt.Print(s3lat.FormatTable(r.rows))
	if *out != "" && len(r.rows) > 0 {
		// Measurements that were complete before a failure are published.
		err = errors.Join(err, r.publishResults(*out))
	}
	return errors.Join(err, r.checkDiscarded())
}

// compareBuilds runs the selected measurements with the binary under test and an earlier one in turn, each time on a
// new cluster, and prints the ratios of their medians. It stores nothing.
func (e *experiment) compareBuilds(ctx context.Context, rounds int) error {
	results, builds := &report.Results{}, e.programs
	for round := range rounds {
		for _, system := range report.AllSystems[:2] {
			fmt.Printf("round %d: %s\n", round+1, system)
			e.programs, e.rows = map[report.System]cluster.Program{report.Current: builds[system]}, nil
			if err := e.runScenarios(ctx); err != nil {
				return err
			}
			for _, row := range e.rows {
				t := report.Trial{Results: results, Scenario: nameScenario(row), System: system}
				t.Add(median, report.Millis(row.P50))
			}
		}
	}
	fmt.Print("\n", results.FormatOverview(report.Overview{
		Title:   scenarioTitle,
		Columns: []string{median},
		Others:  results.ListOthers(),
	}))
	return e.checkDiscarded()
}

func (e *experiment) checkDiscarded() error {
	if len(e.discarded) == 0 {
		return nil
	}
	return fmt.Errorf("measurements discarded because the machine was too busy to emulate the network accurately: %s",
		strings.Join(e.discarded, "; "))
}

// runScenarios runs every scenario that has a measurement selected by -only.
func (e *experiment) runScenarios(ctx context.Context) error {
	for _, s := range allScenarios(e) {
		s.measurements = slices.DeleteFunc(s.measurements, func(m measurement) bool {
			return !e.only.MatchString(s.measurementName(m))
		})
		if len(s.measurements) == 0 {
			continue
		}
		err := cluster.WithTempFolder(e.keep, func(folder string) error { return e.runScenario(ctx, s, folder) })
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return nil
}

// runScenario starts the network and cluster of a scenario, runs its measurements, and stops both.
func (e *experiment) runScenario(ctx context.Context, s scenario, folder string) (err error) {
	w, err := e.startTestbed(ctx, s, folder)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.close()) }()
	for _, m := range s.measurements {
		if s.resync {
			err = e.runDuringResync(ctx, w, m, func() error { return e.measureWithRetries(ctx, w, m) })
		} else {
			err = e.measureWithRetries(ctx, w, m)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
