//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/bench/report"
	"granary/bench/s3lat"
)

// compareWith runs the selected measurements with the binary under test and an earlier one in turn, each time
// on a new cluster, and prints their ratios. It stores nothing.
func (e *experiment) compareWith(ctx context.Context, binary string, rounds int) error {
	before := *e
	before.granary = binary
	for round := range rounds {
		for _, build := range []*experiment{e, &before} {
			fmt.Printf("round %d: %s\n", round+1, build.granary)
			if err := build.runScenarios(ctx); err != nil {
				return err
			}
		}
	}
	fmt.Print("\n", formatRatios(before.rows, e.rows))
	return errors.Join(e.checkDiscarded(), before.checkDiscarded())
}

// formatRatios returns a table of the measurements that both builds completed.
func formatRatios(before, now []s3lat.Row) string {
	var lines [][]string
	seen := map[s3lat.RowKey]bool{}
	for _, row := range now {
		was, is := medianMillis(before, row.RowKey), medianMillis(now, row.RowKey)
		if was != 0 && !seen[row.RowKey] {
			seen[row.RowKey] = true
			lines = append(lines, []string{row.Topology, string(row.Operation), fmt.Sprint(row.Size), row.Idle.String(),
				fmt.Sprintf("%.1f", was), fmt.Sprintf("%.1f", is), fmt.Sprintf("%.2f", is/was)})
		}
	}
	head := []string{"topology", "request", "bytes", "rest", "median ms, before", "now", "ratio"}
	return report.MarkdownTable(head, lines)
}

// medianMillis returns the median over the rounds of a measurement's median latency, or 0 if it has no rows.
func medianMillis(rows []s3lat.Row, key s3lat.RowKey) float64 {
	var all []float64
	for _, row := range rows {
		if row.RowKey == key {
			all = append(all, report.Millis(row.P50))
		}
	}
	if len(all) == 0 {
		return 0
	}
	slices.Sort(all)
	return (all[(len(all)-1)/2] + all[len(all)/2]) / 2
}
