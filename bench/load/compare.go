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

// compareBinaries measures this build, an older build and Garage in alternating rounds; an empty path omits
// that binary. It prints the median of each cell and the ratios. Absolute times on one machine drift by more
// than the effect of most changes, whereas ratios within a run are stable.
func (b *bench) compareBinaries(ctx context.Context, before, garage string, rounds int) (err error) {
	b.cellsOnly = true
	all := []*bench{b}
	for _, path := range []string{before, garage} {
		if path == "" {
			continue
		}
		other := *b
		other.binary, other.garage = path, path == garage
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

// reportRatios reports the comparison with another binary as before.md or garage.md.
func (b *bench) reportRatios(ctx context.Context, other *bench, rounds int) error {
	name, title := "before", "an older one"
	if other.garage {
		name, title = "garage", "Garage"
	}
	version, err := other.binaryVersion(ctx)
	if err != nil {
		return err
	}
	text := fmt.Sprintf("# This build and %s\n\nWritten by `go run ./bench load -%s FILE -time %v`. %s.\n\n"+
		"The other binary is %s.\nBoth sync what they acknowledge. They had turns in %d rounds; the "+
		"numbers are medians of the rounds.\nBelow a ratio of 1 this build is better.\n\n%s", title, name,
		b.perCell, b.results.machine, version, rounds, ratioTable(other.results.rows, b.results.rows))
	return b.harness.Report(name+".md", text)
}

// binaryVersion returns the version string that the binary prints.
func (b *bench) binaryVersion(ctx context.Context) (string, error) {
	ask := "version"
	if b.garage {
		ask = "--version"
	}
	out, err := exec.CommandContext(ctx, b.binary, ask).Output()
	return strings.Join(strings.Fields(string(out)), " "), err
}

// ratioTable returns a Markdown table that compares the medians of each cell.
func ratioTable(before, now []row) string {
	columns := []string{"nodes", "operation", "size", "clients", "CPU ms/op, other", "this", "ratio",
		"p50 ms, other", "this", "ratio"}
	var lines [][]string
	seen := map[string]bool{}
	for _, r := range now {
		name := r.fields()[:4]
		if id := strings.Join(name, " "); !seen[id] {
			seen[id] = true
		} else {
			continue
		}
		line := slices.Clone(name)
		for _, value := range []func(row) float64{
			func(r row) float64 { return report.Millis(r.cpu) / float64(r.ops) },
			func(r row) float64 { return report.Millis(r.p50) },
		} {
			was, is := median(before, name, value), median(now, name, value)
			line = append(line, report.Short(was), report.Short(is), fmt.Sprintf("%.2f", is/was))
		}
		lines = append(lines, line)
	}
	return report.Table(columns, lines)
}

// median returns the median of a value over the rounds of a cell.
func median(rows []row, name []string, value func(row) float64) float64 {
	var all []float64
	for _, r := range rows {
		if slices.Equal(r.fields()[:4], name) {
			all = append(all, value(r))
		}
	}
	slices.Sort(all)
	return all[len(all)/2]
}
