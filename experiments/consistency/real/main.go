// Command real checks the consistency of real S3 stores. Contending clients send requests to every node, and the
// checkers of sim/check examine the responses.
//
// By default, it starts granary, and optionally Garage and MinIO, on emulated networks and injects faults. That needs
// Linux and root. With -endpoints, it checks a store that is already running instead, and needs neither. README.md
// describes both uses.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"granary/bench/cluster"
	"granary/bench/report"
)

// options holds the command line.
type options struct {
	*cluster.Selection
	wan, garageVersion string
	keep               bool
	endpoints, bucket  string
	duration, settle   time.Duration
	runs               int
	out                string
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	if err := errors.Join(run(ctx, os.Args[1:], os.Stdout), cluster.CheckPanics()); err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

func parseOptions(args []string) (*options, error) {
	var names []string
	for _, s := range scenarios {
		names = append(names, s.name)
	}
	flags := flag.NewFlagSet("consistency-real", flag.ExitOnError)
	systems := []report.System{report.Current, report.Garage, report.MinIO}
	o := &options{Selection: cluster.SelectionFlags(flags, systems, names)}
	cluster.ProgramFlag(flags, &o.wan, "wan", "bin/wan", "`path` of the network emulator")
	flags.StringVar(&o.garageVersion, "garage-version", "", "`version` of a Garage binary that reports only a commit")
	flags.BoolVar(&o.keep, "keep", false, "keep the data directories and logs of the clusters")
	flags.StringVar(&o.endpoints, "endpoints", "", "check the running store at these comma-separated `URLs`, "+
		"with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION")
	flags.StringVar(&o.bucket, "bucket", "", "with -endpoints: the bucket's `name`; created and removed if missing")
	flags.DurationVar(&o.duration, "duration", 30*time.Second, "duration of the scenarios no-faults and random-faults")
	flags.DurationVar(&o.settle, "settle", 5*time.Second, "pause between a scenario and its final reads")
	flags.IntVar(&o.runs, "runs", 1, "number of runs")
	flags.StringVar(&o.out, "out", "bin/consistency-results", "`directory` in which each report gets a subdirectory")
	flags.Parse(args)
	if flags.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q: name a store with -endpoints URL,URL", flags.Arg(0))
	}
	if o.runs < 1 || o.duration <= 0 || o.settle < 0 {
		return nil, errors.New("-runs and -duration must be positive, and -settle must not be negative")
	}
	if (o.endpoints == "") != (o.bucket == "") {
		return nil, errors.New("-endpoints and -bucket must be given together")
	}
	if o.endpoints == "" {
		return o, nil
	}

	given := map[string]bool{}
	flags.Visit(func(f *flag.Flag) { given[f.Name] = true })
	for _, name := range []string{"granary", "garage", "garage-version", "minio", "wan", "keep"} {
		if given[name] {
			return nil, fmt.Errorf("-%s cannot be used with -endpoints, which starts no cluster", name)
		}
	}
	if !given["only"] {
		o.Scenarios = []string{noFaults}
	}
	for _, s := range o.selectScenarios() {
		if s.injectsFaults {
			return nil, fmt.Errorf("the scenario %s injects faults, so it cannot be used with -endpoints", s.name)
		}
	}
	return o, nil
}

func (o *options) selectScenarios() []scenario {
	return slices.DeleteFunc(slices.Clone(scenarios), func(s scenario) bool {
		return !slices.Contains(o.Scenarios, s.name)
	})
}

// run executes a command line, prints the table, and writes the report to a new directory.
func run(ctx context.Context, args []string, stdout io.Writer) error {
	o, err := parseOptions(args)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(o.out, 0o755); err != nil {
		return err
	}
	checkStores := o.checkClusters
	if o.endpoints != "" {
		checkStores = o.checkEndpoints
	}

	// The scenarios that were complete before a failure are still reported.
	var results []result
	var settings string
	var failure error
	for i := range o.runs {
		more, description, err := checkStores(ctx)
		results = append(results, more...)
		settings += fmt.Sprintf("Run %d: %s\n", i+1, description)
		failure = errors.Join(failure, err, checkPromises(more))
		if err != nil {
			break
		}
	}
	if len(results) == 0 {
		return failure
	}

	folder, err := os.MkdirTemp(o.out, time.Now().Format("2006-01-02-150405-"))
	if err != nil {
		return errors.Join(failure, err)
	}
	proofs, err := saveProofs(folder, results)
	table := formatTable(results)
	fmt.Fprintf(stdout, "\n%s\nThe table and the proofs of any violations are in %s/results.txt\n", table, folder)
	return errors.Join(failure, err, os.Chmod(folder, 0o755),
		os.WriteFile(filepath.Join(folder, "results.txt"), []byte(settings+"\n"+table+proofs), 0o644))
}
