package main

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/bench/report"
	"granary/bench/s3lat"
	"granary/core/lib/golden"
	"granary/experiments/study"
)

func TestStudiesAreValid(t *testing.T) {
	for _, file := range golden.Must(filepath.Glob("*.toml")) {
		if err := study.Check(file, study.Options{Real: true}); err != nil {
			t.Error(err)
		}
	}
}

func readRows(file string) []s3lat.Row {
	return golden.Must(s3lat.ReadCSV(bytes.NewReader(golden.Must(os.ReadFile(file)))))
}

// The results of talk.toml, here from the simulator, replace only the rows of their system and setting.
func TestPublish(t *testing.T) {
	o := study.Options{Out: t.TempDir(), Systems: []string{"granary"}}
	golden.Must(study.Run(t.Context(), "talk.toml", o))
	data, committed := filepath.Join(o.Out, "data.csv"), readRows("../data.csv")
	for range 2 { // the second time changes nothing
		err := s3lat.UpdateCSV(data, slices.DeleteFunc(slices.Clone(committed), isTalkOfGranary), nil)
		if err == nil {
			err = publishResults(o.Out, data, report.Current, "9.8.7")
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	rows := readRows(data)
	for _, r := range rows {
		isFresh := r.Version == "9.8.7" && r.Count == 100 && strings.HasSuffix(judgeRow(r), ": met")
		if isTalkOfGranary(r) != isFresh {
			t.Errorf("unexpected row %+v", r)
		}
	}
	if want := len(slices.DeleteFunc(committed, isTalkOfGranary)) + len(operations); len(rows) != want {
		t.Errorf("%d rows, want %d", len(rows), want)
	}

	late := []byte("failed,lateness_ms\n0,0.6\n")
	if err := os.WriteFile(filepath.Join(o.Out, "runs.csv"), late, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := publishResults(o.Out, data, report.Current, "9.8.7"); err == nil {
		t.Error("a run with late packets was accepted")
	}
}

func isTalkOfGranary(r s3lat.Row) bool {
	return r.Source == s3lat.Real && r.System == string(report.Current) && r.Topology == topology &&
		r.Size == objectSize && r.Idle == 0
}

// TestPage generates the tables of README.md from ../data.csv, and checks that every target is met.
func TestPage(t *testing.T) {
	block := regexp.MustCompile(`(?s)(<!-- begin: tables -->\n).*(<!-- end -->)`)
	tables := formatTables(readRows("../data.csv"))
	page := string(golden.Must(os.ReadFile("README.md")))
	golden.Check(t, "README.md", block.ReplaceAllString(page, "${1}"+tables+"\n${2}"))
	if !block.MatchString(page) || strings.Contains(tables, "missed") {
		t.Errorf("the page has no block for the tables, or a target is missed:%s", tables)
	}
}

// formatTables returns a Markdown table for each version of granary that has results of real processes.
func formatTables(rows []s3lat.Row) (text string) {
	byVersion := map[string][][]string{}
	for _, r := range rows {
		if r.Source != s3lat.Real || r.System != string(report.Current) {
			continue
		}
		name := fmt.Sprintf("%s, %s", r.Operation, s3lat.FormatSize(r.Size))
		if _, stress, ok := strings.Cut(r.Topology, " with "); ok {
			name += ", " + stress
		} else if r.Idle > 0 {
			name += fmt.Sprint(", ", r.Idle)
		}
		line := []string{name, fmt.Sprint(r.Count)}
		for _, d := range []time.Duration{r.Mean, r.P50, r.Min, r.Max} {
			line = append(line, fmt.Sprintf("%.1f", report.Millis(d)))
		}
		ratio := strings.TrimPrefix(fmt.Sprintf("%.2f", r.RatioToBound()), "0.00")
		byVersion[r.Version] = append(byVersion[r.Version], append(line, ratio, judgeRow(r)))
	}
	head := []string{"request, object, rest or stress", "count", "mean ms", "median", "least", "greatest",
		"over its bound", "target"}
	for _, version := range slices.Sorted(maps.Keys(byVersion)) {
		text += "\nMeasured with granary " + version + ":\n\n" + report.MarkdownTable(head, byVersion[version])
	}
	return text
}

// judgeRow returns the target of a row, and whether it is met.
func judgeRow(r s3lat.Row) string {
	const (
		ratio = "over its bound"
		mean  = "mean ms"
	)
	judge := func(name string, value, limit float64) string {
		if value > limit {
			return fmt.Sprintf("%s at most %v: **missed**", name, limit)
		}
		return fmt.Sprintf("%s at most %v: met", name, limit)
	}
	switch {
	case r.Size == 64<<20:
		return judge(ratio, r.RatioToBound(), 1.25) // 80 % of the link's bandwidth
	case r.Operation == s3lat.ListBuckets:
		return judge(mean, report.Millis(r.Mean), 3)
	case r.Size == 1<<20 && (r.Operation == s3lat.PutObject || r.Operation == s3lat.PutLastByte):
		return judge(mean, report.Millis(r.Mean), 220)
	}
	return judge(ratio, r.RatioToBound(), 1.1)
}
