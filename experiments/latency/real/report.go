//go:build linux

package main

import (
	"encoding/csv"
	"errors"
	"fmt"
	"os"
	"path/filepath"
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
	fresh, err := replaceTable(string(text), formatReport(append(rows, simulated...), e.loads))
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
		rows = append(rows, s3lat.Row{Mean: time.Duration(largeSize * 8 / rate * float64(time.Microsecond)),
			RowKey: s3lat.RowKey{Source: s3lat.Simulated, System: "granary", Topology: "200mbit", Size: largeSize,
				Operation: operations[l[1]]}})
	}
	if len(rows) != len(operations) {
		return nil, fmt.Errorf("%s: %w", name, errors.New("want a GET and a PUT at 100 ms"))
	}
	return rows, nil
}

// latencyTarget is an upper limit on mean latency, either as a ratio to the row's lower bound or as an absolute
// duration.
type latencyTarget struct {
	ratio    float64
	absolute time.Duration
}

// targetFor returns the latency target of a row, or the zero target if it has none.
func targetFor(b s3lat.RowKey) latencyTarget {
	switch {
	case b.Size == largeSize:
		return latencyTarget{ratio: 1 / 0.8} // 80 % of the link's bandwidth
	case b.Operation == s3lat.ListBuckets:
		return latencyTarget{absolute: 3 * time.Millisecond}
	case b.Size == smallSize && (b.Operation == s3lat.GetObject || b.Operation == s3lat.PutObject ||
		b.Operation == s3lat.ListObjects || b.Operation == s3lat.RemoveObject),
		b.Operation == s3lat.GetFirstByte:
		return latencyTarget{ratio: 1.10}
	case b.Operation == s3lat.PutLastByte && b.Size == mediumSize:
		return latencyTarget{absolute: 220 * time.Millisecond}
	}
	return latencyTarget{}
}

// formatReport returns a Markdown table of granary's real-process results next to the simulated ones.
func formatReport(rows []s3lat.Row, l loadAverageRange) string {
	simulated := map[s3lat.RowKey]time.Duration{}
	for _, row := range rows {
		if row.Source == s3lat.Simulated {
			b := row.RowKey
			b.Source = s3lat.Real
			simulated[b] = row.Mean
		}
	}
	var text strings.Builder
	fmt.Fprintf(&text, "Load averages of the machine were between %.1f and %.1f.\n\n", l.min, l.max)
	text.WriteString("| request | object, rest | count | mean, ms (median, least to greatest) | over its " +
		"bound | aim | simulated, ms | difference |\n|---|---|---|---|---|---|---|---|\n")
	for _, row := range rows {
		if row.Source != s3lat.Real || row.System != "granary" {
			continue
		}
		over := ""
		if row.Bound > 0 {
			over = fmt.Sprintf("%.2f", row.RatioToBound())
		}
		object := formatSize(row.Size)
		if row.Idle > 0 {
			object += fmt.Sprintf(", %v", row.Idle)
		}
		if _, stress, ok := strings.Cut(row.Topology, stressSeparator); ok {
			object += ", " + stress
		}
		fmt.Fprintf(&text, "| %s | %s | %d | %.1f (%.1f, %.1f to %.1f) | %s | %s | %s |\n", row.Operation,
			object, row.Count, report.Millis(row.Mean), report.Millis(row.P50), report.Millis(row.Min),
			report.Millis(row.Max), over, targetFor(row.RowKey).formatMarkdown(row),
			formatComparison(row.Mean, simulated[row.RowKey]))
	}
	return text.String()
}

func formatSize(bytes int64) string {
	if bytes >= mediumSize {
		return fmt.Sprintf("%d MiB", bytes>>20)
	}
	return fmt.Sprintf("%d B", bytes)
}

// formatMarkdown returns the target as Markdown, in bold if the row missed it.
func (t latencyTarget) formatMarkdown(row s3lat.Row) string {
	text, missed := "", false
	switch {
	case t.ratio > 0:
		text, missed = fmt.Sprintf("%.2f", t.ratio), row.RatioToBound() > t.ratio
	case t.absolute > 0:
		text, missed = fmt.Sprint(t.absolute), row.Mean > t.absolute
	}
	if missed {
		text = "**" + text + "**"
	}
	return text
}

// formatComparison returns two table cells: the simulated mean and the real mean's difference from it. The
// difference is bold if it exceeds both 10 % and 5 ms.
func formatComparison(real, simulated time.Duration) string {
	if simulated == 0 {
		return "|" // no simulated result: two empty cells
	}
	diff := real - simulated
	text := fmt.Sprintf("%+.1f ms", report.Millis(diff))
	if max(diff, -diff) > max(simulated/10, 5*time.Millisecond) {
		text = "**" + text + "**"
	}
	return fmt.Sprintf("%.1f | %s", report.Millis(simulated), text)
}
