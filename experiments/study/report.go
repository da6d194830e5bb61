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
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"granary/plots"
	"granary/prod"
)

//go:embed report.html
var reportTemplate string

// reportPage is the data of reportTemplate.
type reportPage struct {
	File, Text, Build, Mode string
	Seeds                   int
	Warnings, Systems       []string
	Violations              []violationReport
	Network                 [][][]string
	Table                   [][]string
	Figures                 []reportFigure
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
	for i, figure := range s.planFigures(tables) {
		shown, err := s.writeFigure(figure, s.PDF && i >= len(s.variants[0].Figure))
		if errs = append(errs, err); shown.Source != "" {
			page.Figures = append(page.Figures, shown)
		}
	}
	page.Violations = s.listViolations()
	errs = append(errs, s.writePictures(page.Violations))

	page.File, page.Text = filepath.Base(s.name), string(s.text)
	page.Build, page.Table = describeBuild(), s.formatTable(summary, "p50", "p90", "p99", "p999", "max")
	page.Systems, page.Network = s.describeSystems(), s.describeNetwork()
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
	for _, v := range page.Violations {
		fmt.Fprintf(s.Progress, "\n%s\n  %s\n  %s\n", v.Title, strings.Join(v.Operations, "\n  "), v.Text)
	}
	for _, warning := range page.Warnings {
		fmt.Fprintln(s.Progress, warning)
	}
	fmt.Fprintln(s.Progress, "\nReport:", path)
	return summary, errors.Join(errs...)
}

// writeFigure writes the file of a figure, and a PDF file without a title if that is wanted too.
func (s *study) writeFigure(figure plots.Figure, addsPDF bool) (shown reportFigure, err error) {
	write := func(f plots.Figure) ([]byte, error) {
		data, err := f.Render(s.Out)
		if err != nil {
			return nil, err
		}
		return data, os.WriteFile(filepath.Join(s.Out, f.File), data, 0o666)
	}
	svg, err := write(figure)
	if err != nil {
		return shown, err
	}
	shown = reportFigure{File: figure.File, Title: figure.Title}
	name, isPDF := strings.CutSuffix(figure.File, ".pdf")
	if isPDF {
		figure.File = name + ".svg"
		svg, err = figure.Render(s.Out)
	} else if addsPDF {
		figure.File, figure.Title = strings.TrimSuffix(name, ".svg")+".pdf", ""
		_, err = write(figure)
	}
	shown.Source = template.URL("data:image/svg+xml;base64," + base64.StdEncoding.EncodeToString(svg))
	return shown, err
}

// writePictures replaces the pictures of any earlier violations.
func (s *study) writePictures(violations []violationReport) error {
	entries, err := os.ReadDir(s.Out)
	for _, entry := range entries {
		if isPicture, _ := filepath.Match("violation-[0-9]*.html", entry.Name()); isPicture {
			err = errors.Join(err, os.Remove(filepath.Join(s.Out, entry.Name())))
		}
	}
	for _, v := range violations {
		if v.File != "" {
			err = errors.Join(err, os.WriteFile(filepath.Join(s.Out, v.File), v.Picture, 0o666))
		}
	}
	return err
}

// describeSystems returns a sentence for each distinct system, with its settings and their defaults.
func (s *study) describeSystems() (all []string) {
	for _, v := range s.variants {
		sys, nodes := v.System, []string(nil)
		for _, n := range v.topology.Nodes {
			nodes = append(nodes, n.Name)
		}
		text := fmt.Sprintf("%s: %s on %s", sys.Name, sys.Type, strings.Join(nodes, ", "))
		for _, setting := range [][2]any{
			{"replicas", sys.Replicas}, {"code", sys.Code}, {"consistency", sys.Consistency},
			{"r", sys.R}, {"w", sys.W}, {"reads", sys.Reads}, {"first leader", sys.Leader},
		} {
			if setting[1] != 0 && setting[1] != "" {
				text += fmt.Sprintf("; %v %v", setting[0], setting[1])
			}
		}
		if !slices.Contains(all, text) {
			all = append(all, text)
		}
	}
	return all
}

// formatTable returns the main columns of the summary for readers, with the given latencies. The first line has the
// headings.
func (s *study) formatTable(summary Table, latencies ...string) [][]string {
	columns := append(s.listVariantColumns(), "clients", "operation")
	if len(summary.Where(Row{"phase": wholeRun})) < len(summary) {
		columns = append(columns, "phase")
	}
	columns = append(columns, "requests", "failed", "stale", "went_back")
	for _, name := range latencies {
		columns = append(columns, name+"_ms")
	}
	if s.variants[0].hasSequence() { // it may have too few requests for any percentile
		columns = append(columns, "mean_ms", "request_mbit_s", "uplink_mb", "catch_up_s")
	}
	columns = append(columns, "ok_per_s", "zone_mb", "linearizable")

	lines := [][]string{columns}
	for _, row := range summary {
		v := s.findVariant(row)
		if slices.Contains(v.repeats, true) {
			continue
		}
		var line []string
		for i, column := range columns {
			cell := cmp.Or(row[column], "-")
			if 0 < i && i <= len(v.ignores) && v.ignores[i-1] {
				cell = "-"
			}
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

// describeBuild returns the version and the commit of granary from which this program was built.
func describeBuild() string {
	build := prod.ReadBuild()
	if build.Commit != "" {
		return build.String()
	}
	// The go command records nothing for go run, or for a checkout that replaces the module.
	if dir, err := exec.Command("go", "list", "-f", "{{.Module.Dir}}", "granary/netsim").Output(); err == nil {
		checkout := strings.TrimSpace(string(dir))
		out, _ := exec.Command("git", "-C", checkout, "describe", "--always", "--dirty", "--exclude=*").Output()
		build.Commit = strings.TrimSpace(string(out))
	}
	return build.String()
}
