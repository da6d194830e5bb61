package load

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"granary/bench/report"
)

// compareBinaries measures this build and others in alternating rounds. paths holds a binary, or nothing, for each of
// comparedSystems. It prints the median results of each workload and their ratios. Absolute times on one machine
// drift by more than the effect of most changes, whereas ratios within a run are stable.
func (b *benchmark) compareBinaries(ctx context.Context, paths []string, rounds int) (err error) {
	b.workloadsOnly = true
	all := []*benchmark{b}
	for i, path := range paths {
		if path == "" {
			continue
		}
		other := *b
		other.binary, other.system = path, comparedSystems[i]
		all = append(all, &other)
	}
	for round := range rounds {
		for _, build := range all {
			fmt.Printf("round %d: %s\n", round+1, build.binary)
			if err := errors.Join(build.measureOneNode(ctx), build.measureThreeNodes(ctx)); err != nil {
				return err
			}
			if n := build.results.failed; n > 0 {
				return fmt.Errorf("%s: %d operations failed", build.binary, n)
			}
		}
	}
	for _, other := range all[1:] {
		err = errors.Join(err, b.reportRatios(ctx, other, rounds))
	}
	return err
}

// reportRatios reports the comparison with another binary as before.md, garage.md or minio.md.
func (b *benchmark) reportRatios(ctx context.Context, other *benchmark, rounds int) error {
	name := other.system.name
	version, err := other.binaryVersion(ctx)
	if err != nil {
		return err
	}
	text := fmt.Sprintf("# This build and %s\n\nWritten by `go run ./bench load -%s FILE -time %v`. %s.\n\n"+
		"The other binary is %s.\n%s\nThey had turns in %d rounds; the numbers are medians of the rounds.\n"+
		"Below a ratio of 1 this build is better.\n\n%s", other.system.title, name, b.duration, b.results.machine,
		version, other.system.settings, rounds, ratioTable(other.results.rows, b.results.rows))
	return b.harness.WriteReport(name+".md", text)
}

// binaryVersion returns the version string that the binary prints.
func (b *benchmark) binaryVersion(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, b.binary, b.system.versionArg).Output()
	return strings.Join(strings.Fields(string(out)), " "), err
}

// ratioTable returns a Markdown table that compares the median CPU time and latency of two binaries for each
// workload.
func ratioTable(before, now []workloadResult) string {
	columns := []string{"nodes", "operation", "size", "clients", "CPU ms/op, other", "this", "ratio",
		"p50 ms, other", "this", "ratio"}
	var lines [][]string
	seen := map[string]bool{}
	for _, r := range now {
		name := r.formatFields()[:4]
		if id := strings.Join(name, " "); !seen[id] {
			seen[id] = true
		} else {
			continue
		}
		line := slices.Clone(name)
		for _, value := range []func(workloadResult) float64{
			func(r workloadResult) float64 { return report.Millis(r.cpu) / float64(r.ops) },
			func(r workloadResult) float64 { return report.Millis(r.p50) },
		} {
			was, is := medianOverRounds(before, name, value), medianOverRounds(now, name, value)
			line = append(line, report.FormatNumber(was), report.FormatNumber(is), fmt.Sprintf("%.2f", is/was))
		}
		lines = append(lines, line)
	}
	return report.MarkdownTable(columns, lines)
}

// medianOverRounds returns the median of value over all results of the named workload.
func medianOverRounds(rows []workloadResult, name []string, value func(workloadResult) float64) float64 {
	var all []float64
	for _, r := range rows {
		if slices.Equal(r.formatFields()[:4], name) {
			all = append(all, value(r))
		}
	}
	slices.Sort(all)
	return all[len(all)/2]
}
