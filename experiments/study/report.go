package study

import (
	"bytes"
	"cmp"
	_ "embed"
	"encoding/base64"
	"errors"
	"fmt"
	"html/template"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
)

//go:embed report.html
var reportTemplate string

// reportPage is the data of reportTemplate.
type reportPage struct {
	File, Text, Commit, Mode string
	Seeds                    int
	Warnings                 []string
	Table                    [][]string
	Figures                  []reportFigure
}

type reportFigure struct {
	File, Title string
	Source      template.URL
}

// writeResults writes the CSV files, the figures and the report for the finished runs, prints the table, and returns
// the content of summary.csv.
func (s *study) writeResults(page reportPage) (summary Table, err error) {
	tables := map[string]Table{}
	for _, f := range resultFiles {
		lines := s.formatFile(f)
		if err := writeCSV(filepath.Join(s.Out, f.name), lines); err != nil {
			return nil, err
		}
		if f.name != "requests.csv" { // it is large, and no standard figure needs it
			tables[f.name] = newTable(lines)
		}
	}
	summary = tables["summary.csv"]

	// A mistake in one of the file's own figures must not withhold the rest of the report.
	var errs []error
	for _, figure := range s.planFigures(tables) {
		svg, err := figure.Render(s.Out)
		if err == nil {
			err = os.WriteFile(filepath.Join(s.Out, figure.File), svg, 0o666)
			source := "data:image/svg+xml;base64," + base64.StdEncoding.EncodeToString(svg)
			page.Figures = append(page.Figures, reportFigure{figure.File, figure.Title, template.URL(source)})
		}
		errs = append(errs, err)
	}

	page.File, page.Text = filepath.Base(s.name), string(s.text)
	page.Commit, page.Table = findCommit(), s.formatTable(summary, "p50", "p90", "p99", "p999", "max")
	var html bytes.Buffer
	path := filepath.Join(s.Out, "report.html")
	errs = append(errs, template.Must(template.New("").Parse(reportTemplate)).Execute(&html, page))
	errs = append(errs, os.WriteFile(path, html.Bytes(), 0o666))

	fmt.Fprintln(s.Progress)
	columns := tabwriter.NewWriter(s.Progress, 0, 0, 2, ' ', 0)
	briefly := slices.DeleteFunc(slices.Clone(summary), func(r Row) bool {
		return r["phase"] == before || r["phase"] == after
	})
	for _, line := range s.formatTable(briefly, "p50", "p99") {
		fmt.Fprintln(columns, strings.Join(line, "\t"))
	}
	columns.Flush()
	for _, warning := range page.Warnings {
		fmt.Fprintln(s.Progress, warning)
	}
	fmt.Fprintln(s.Progress, "\nReport:", path)
	return summary, errors.Join(errs...)
}

// formatTable returns the main columns of the summary for readers, with the given latencies. The first line has the
// headings.
func (s *study) formatTable(summary Table, latencies ...string) [][]string {
	columns := append(s.listVariantColumns(), "clients", "operation")
	if len(summary.Where(Row{"phase": wholeRun})) < len(summary) {
		columns = append(columns, "phase")
	}
	columns = append(columns, "requests", "failed", "stale")
	for _, name := range latencies {
		columns = append(columns, name+"_ms")
	}
	if s.variants[0].hasSequence() { // it may have too few requests for any percentile
		columns = append(columns, "mean_ms", "request_mbit_s", "uplink_mb", "catch_up_s")
	}
	columns = append(columns, "ok_per_s", "zone_mb", "linearizable")

	lines := [][]string{columns}
	for _, row := range summary {
		var line []string
		for _, column := range columns {
			cell := row[column]
			if _, isMetric := row[column+"_high"]; isMetric {
				cell = formatEstimate(row.Number(column), row.Number(column+"_high"))
			}
			line = append(line, cell)
		}
		lines = append(lines, line)
	}
	return lines
}

// formatEstimate formats a mean with the half-width of its confidence interval, unless that is negligible or unknown.
func formatEstimate(mean, high float64) string {
	if math.IsNaN(mean) {
		return "-"
	}
	decimals := 1
	if mean >= 100 {
		decimals = 0
	}
	text := strconv.FormatFloat(mean, 'f', decimals, 64)
	if half := high - mean; half >= math.Pow10(-decimals)/2 {
		text += " ± " + strconv.FormatFloat(half, 'f', decimals, 64)
	}
	return text
}

// findCommit returns the commit of granary from which this program was built.
func findCommit() string {
	stamp := map[string]string{}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Path == "granary" {
		for _, setting := range info.Settings {
			stamp[setting.Key] = setting.Value
		}
	}
	commit := stamp["vcs.revision"]
	if stamp["vcs.modified"] == "true" {
		commit += "-dirty"
	}
	if commit == "" { // go run leaves no stamp, and in another module the stamp is not granary's
		if dir, err := exec.Command("go", "list", "-f", "{{.Module.Dir}}", "granary/netsim").Output(); err == nil {
			checkout := strings.TrimSpace(string(dir))
			out, _ := exec.Command("git", "-C", checkout, "describe", "--always", "--dirty", "--exclude=*").Output()
			commit = strings.TrimSpace(string(out))
		}
	}
	return cmp.Or(commit, "unknown")
}
