//go:build linux

package main

import (
	"encoding/csv"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/bench/report"
	"granary/bench/s3lat"
)

// These markers enclose the generated table in README.md.
const (
	tableBegins = "<!-- latency-real writes from here -->\n"
	tableEnds   = "<!-- to here -->\n"
)

// publishResults merges the rows into the experiment's data.csv, and regenerates the table in README.md from
// all real-process rows in that file.
func (e *experiment) publishResults(folder string) error {
	data, readme := filepath.Join(folder, "data.csv"), filepath.Join(folder, "real", "README.md")
	if err := s3lat.UpdateCSV(data, e.rows, nil); err != nil {
		return err
	}
	f, err := os.Open(data)
	if err != nil {
		return err
	}
	defer f.Close()
	rows, err := s3lat.ReadCSV(f)
	if err != nil {
		return fmt.Errorf("%s: %w", data, err)
	}
	simulated, err := readSimulatedThroughput(filepath.Join(folder, "large.csv"))
	if err != nil {
		return err
	}
	text, err := os.ReadFile(readme)
	if err != nil {
		return err
	}
	fresh, err := replaceTable(string(text), formatReport(append(rows, simulated...), e.machine))
	if err != nil {
		return fmt.Errorf("%s: %w", readme, err)
	}
	return os.WriteFile(readme, []byte(fresh), 0o644)
}

// replaceTable returns text with the lines between the table markers replaced by table.
func replaceTable(text, table string) (string, error) {
	head, rest, found := strings.Cut(text, tableBegins)
	_, tail, ended := strings.Cut(rest, tableEnds)
	if !found || !ended {
		return "", fmt.Errorf("marker lines %q and %q not found", strings.TrimSpace(tableBegins),
			strings.TrimSpace(tableEnds))
	}
	return head + tableBegins + table + tableEnds + tail, nil
}

// readSimulatedThroughput reads the simulator's results for the largest objects, which are stored in a separate file.
func readSimulatedThroughput(name string) ([]s3lat.Row, error) {
	text, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	lines, err := csv.NewReader(strings.NewReader(string(text))).ReadAll()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	operations := map[string]s3lat.Operation{"GET": s3lat.GetObject, "PUT": s3lat.PutObject}
	var rows []s3lat.Row
	for _, l := range lines {
		if l[0] != "100" { // round-trip time in ms
			continue
		}
		rate, err := strconv.ParseFloat(l[4], 64)
		if err != nil || rate <= 0 {
			return nil, fmt.Errorf("%s: mean rate %q: %w", name, l[4], err)
		}
		rows = append(rows, s3lat.Row{
			Mean: time.Duration(largeSize * 8 / rate * float64(time.Microsecond)),
			RowKey: s3lat.RowKey{
				Source:    s3lat.Simulated,
				System:    "granary",
				Topology:  "200mbit",
				Size:      largeSize,
				Operation: operations[l[1]],
			},
		})
	}
	if len(rows) != len(operations) {
		return nil, fmt.Errorf("%s: %w", name, errors.New("want a GET and a PUT at 100 ms"))
	}
	return rows, nil
}

// The measurements, in milliseconds unless they are counts or ratios.
const (
	count      = "count"
	mean       = "mean ms"
	median     = "median"
	least      = "least"
	most       = "greatest"
	overBound  = "over its bound"
	simulated  = "simulated mean"
	difference = "difference"
)

// targetFor returns the latency target of a measurement, if it has one.
func targetFor(b s3lat.RowKey) (_ report.Target, ok bool) {
	switch {
	case b.Size == largeSize:
		return report.AtMost(overBound, 1/0.8), true // 80 % of the link's bandwidth
	case b.Operation == s3lat.ListBuckets:
		return report.AtMost(mean, 3), true
	case b.Size == smallSize && (b.Operation == s3lat.GetObject || b.Operation == s3lat.PutObject ||
		b.Operation == s3lat.ListObjects || b.Operation == s3lat.RemoveObject),
		b.Operation == s3lat.GetFirstByte:
		return report.AtMost(overBound, 1.10), true
	}
	return report.AtMost(mean, 220), b.Operation == s3lat.PutLastByte && b.Size == mediumSize
}

const scenarioTitle = "request, object, rest or stress"

func nameScenario(row s3lat.Row) string {
	name := fmt.Sprintf("%s, %s", row.Operation, s3lat.FormatSize(row.Size))
	if row.Idle > 0 {
		name += fmt.Sprintf(", %v", row.Idle)
	}
	if _, stress, ok := strings.Cut(row.Topology, stressSeparator); ok {
		name += ", " + stress
	}
	return name
}

func isRealGranary(row s3lat.Row) bool {
	return row.Source == s3lat.Real && row.System == string(report.Current)
}

// formatReport returns a Markdown table for each version of granary that has real-process results.
func formatReport(rows []s3lat.Row, machine string) string {
	versions := map[string]bool{}
	for _, row := range rows {
		if isRealGranary(row) {
			versions[row.Version] = true
		}
	}
	text := "The last run had " + machine + ".\n"
	for _, version := range slices.Sorted(maps.Keys(versions)) {
		text += "\nMeasured with granary " + version + ":\n\n" + formatVersion(rows, version)
	}
	return text
}

// formatVersion returns a table of one version's real-process results next to the latest simulated ones.
func formatVersion(rows []s3lat.Row, version string) string {
	results, targets := &report.Results{}, map[string]report.Target{}
	for _, row := range rows {
		if !isRealGranary(row) || row.Version != version {
			continue
		}
		t := report.Trial{Results: results, Scenario: nameScenario(row), System: report.Current}
		t.Add(count, float64(row.Count))
		for name, d := range map[string]time.Duration{mean: row.Mean, median: row.P50, least: row.Min, most: row.Max} {
			t.Add(name, report.Millis(d))
		}
		if row.Bound > 0 {
			t.Add(overBound, row.RatioToBound())
		}
		twin := row.RowKey
		twin.Source = s3lat.Simulated
		if i := slices.IndexFunc(rows, func(r s3lat.Row) bool { return r.RowKey == twin }); i >= 0 && rows[i].Mean > 0 {
			t.Add(simulated, report.Millis(rows[i].Mean))
			t.Add(difference, report.Millis(row.Mean-rows[i].Mean))
		}
		if target, ok := targetFor(row.RowKey); ok {
			targets[t.Scenario] = target
		}
	}
	return results.FormatOverview(report.Overview{
		Title:   scenarioTitle,
		Targets: targets,
		Columns: []string{count, mean, median, least, most, overBound, simulated, difference},
		Formats: map[string]string{
			mean:       "%.1f",
			median:     "%.1f",
			least:      "%.1f",
			most:       "%.1f",
			overBound:  "%.2f",
			simulated:  "%.1f",
			difference: "%+.1f",
		},
	})
}
