package load

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"

	"granary/bench/report"
)

// comparedSystems holds the title of each other system, and a sentence on what it syncs and compresses.
var comparedSystems = map[report.System]struct{ title, versionArg, settings string }{
	report.Before: {"an older build", "version", "Both sync what they acknowledge."},
	report.Garage: {"Garage", "--version",
		"Both compress, and sync what they acknowledge, which is not Garage's default."},
	report.MinIO: {"MinIO", "--version",
		"MinIO has its defaults: it does not compress, and syncs its files but not their directories.\n" +
			"On three nodes it stores the erasure code 2+1 instead of three copies.\n" +
			"granary uses TLS between its nodes, but not with the clients. MinIO uses it for both or for neither."},
}

// compareSystems measures this build and others in alternating rounds, and reports the medians and their ratios as
// before.md, garage.md and minio.md. Absolute times on one machine drift by more than the effect of most changes,
// whereas ratios within a run are stable.
func (b *benchmark) compareSystems(ctx context.Context, others []report.System, rounds int) (err error) {
	b.workloadsOnly = true
	for round := range rounds {
		for _, b.system = range append([]report.System{report.Current}, others...) {
			fmt.Printf("round %d: %s\n", round+1, b.system)
			if err := b.measureClusters(ctx); err != nil || b.failed != nil {
				return errors.Join(err, b.failed)
			}
		}
	}
	for _, other := range others {
		overview := report.Overview{
			Title:   workloadTitle,
			Others:  []report.System{other},
			Columns: []string{cpuPerOperation, p50},
		}
		switch other {
		case report.Before:
			overview.Columns = append(overview.Columns, trafficPerOperation)
		case report.MinIO:
			overview.Others = append(overview.Others, report.MinIOWithTLS)
		case report.MinIOWithTLS:
			continue // it shares the page of MinIO
		}

		s, name := comparedSystems[other], strings.ToLower(string(other))
		version, versionErr := exec.CommandContext(ctx, *b.binaries[other], s.versionArg).Output()
		table := b.results.FormatOverview(overview)
		text := fmt.Sprintf("# This build and %s\n\nWritten by `go run ./bench load -%s FILE %s`. %s.\n\n"+
			"The other binary is %s.\n%s\nThey had turns in %d rounds; the numbers are medians of the rounds.\n"+
			"Below a ratio of 1 this build is better.\n\n%s", s.title, name, b.workloadFlags(), b.harness.MachineInfo,
			strings.Join(strings.Fields(string(version)), " "), s.settings, rounds, table)
		err = errors.Join(err, versionErr, b.harness.WriteReport(name+".md", text))
	}
	return err
}

// workloadFlags returns the flags that select the workloads of this run and their duration.
func (b *benchmark) workloadFlags() string {
	flags := fmt.Sprintf("-time %v", b.duration)
	if len(b.concurrency) == 1 {
		flags += fmt.Sprintf(" -clients %d", b.concurrency[0])
	}
	if b.unsigned {
		flags += " -unsigned"
	}
	if b.encrypted {
		flags += " -encrypted"
	}
	if b.cheapCPU {
		flags += " -cheap-cpu"
	}
	if b.only != "" {
		flags += fmt.Sprintf(" -only '%s'", b.only)
	}
	return flags
}
