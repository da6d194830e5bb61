// Command real runs talk.toml on real granary, Garage and MinIO processes, and merges their latencies with the
// simulated and published ones in ../data.csv. It needs Linux and root, and must be started at the top of the checkout.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"granary/bench/cluster"
	"granary/bench/report"
	"granary/bench/s3lat"
	"granary/experiments/study"
)

// The setting of talk.toml. README.md of the parent directory derives the lower bound of a quorum's mean latency.
const (
	topology    = "3dc-100ms"
	objectSize  = 256
	roundTrip   = 100 * time.Millisecond
	quorumBound = 95333 * time.Microsecond
)

// latenessMax is the highest 99th percentile of the emulator's timing errors at which a run is accepted, in ms.
const latenessMax = 0.5

// operations maps the groups of clients in talk.toml to the operations of data.csv.
var operations = map[string]s3lat.Operation{
	"put":     s3lat.PutObject,
	"get":     s3lat.GetObject,
	"list":    s3lat.ListObjects,
	"buckets": s3lat.ListBuckets,
	"delete":  s3lat.RemoveObject,
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "real:", err)
		os.Exit(1)
	}
}

func run() error {
	systems := []report.System{report.Current, report.Garage, report.MinIO}
	binaries := cluster.SelectionFlags(flag.CommandLine, systems, nil).Binaries
	garageVersion := flag.String("garage-version", "", "`version` of a Garage binary that reports only a commit")
	var wan string
	cluster.ProgramFlag(flag.CommandLine, &wan, "wan", "bin/wan", "path of the `binary`")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	programs, err := cluster.IdentifyPrograms(ctx, binaries, *garageVersion)

	for _, system := range systems {
		if program, isGiven := programs[system]; isGiven {
			name := strings.ToLower(string(system))
			o := study.Options{Systems: []string{name}, Real: true, Progress: os.Stdout}
			o.Out = filepath.Join("bin", "studies", "talk", name)
			o.Programs = map[string]string{name: program.Path, "wan": wan}
			runErr := os.RemoveAll(o.Out) // a saved run would not be measured again
			if runErr == nil {
				_, runErr = study.Run(ctx, "experiments/latency/real/talk.toml", o)
			}
			if runErr == nil {
				runErr = publishResults(o.Out, "experiments/latency/data.csv", system, program.Version)
			}
			err = errors.Join(err, runErr)
		}
	}
	return err
}

// publishResults replaces a system's rows for the talk's setting in the file data with the results in a directory.
// It refuses a run with failed requests or an inaccurate network.
func publishResults(results, data string, system report.System, version string) error {
	runs, runsErr := study.ReadTable(filepath.Join(results, "runs.csv"))
	requests, err := study.ReadTable(filepath.Join(results, "requests.csv"))
	if err := errors.Join(runsErr, err); err != nil {
		return err
	}
	if failed, lateness := runs.Sum("failed"), runs[0].Number("lateness_ms"); failed > 0 || lateness > latenessMax {
		return fmt.Errorf("%s: %v requests failed, and 1 %% of the packets were %v ms late; measure again on an idle "+
			"machine", system, failed, lateness)
	}

	var rows []s3lat.Row
	setting := s3lat.RowKey{Source: s3lat.Real, System: string(system), Topology: topology, Size: objectSize}
	for group, operation := range operations {
		var latencies []time.Duration
		for _, ms := range requests.Where(study.Row{"clients": group}).Numbers("latency_ms") {
			latencies = append(latencies, time.Duration(ms*float64(time.Millisecond)))
		}
		key := setting
		key.Operation = operation
		row := s3lat.Summarize(key, latencies, roundTrip, quorumBound*time.Duration(operation.QuorumRounds()))
		row.Version = version
		rows = append(rows, row)
	}
	return s3lat.UpdateCSV(data, rows, func(old s3lat.RowKey) bool {
		old.Operation = ""
		return old == setting
	})
}
