package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"

	"granary/bench/report"
	"granary/bench/s3lat"
	"granary/experiments/internal/baseline"
)

// talkOperations lists the requests of the talk's benchmark, in the order of the table and the figure.
var talkOperations = []s3lat.Operation{s3lat.ListBuckets, s3lat.ListObjects, s3lat.GetObject, s3lat.PutObject,
	s3lat.RemoveObject}

// measureTalk runs the talk's benchmark on granary and Raft. It prints the means, and writes the data and the
// description of its figure.
func (e *experiment) measureTalk(s setting, out io.Writer) error {
	rows, err := e.compareSystems(s, baseline.RaftSystems(), latencyPlans(talkOperations)[:1])
	if err != nil {
		return err
	}
	series := groupBySystem(rows)
	fmt.Fprintf(out, "Mean latency in ms: %s\n", s.describe())
	printMeans(out, series)
	if e.version != "" {
		fmt.Fprintln(out, "Simulated with granary", e.version)
	}

	var data bytes.Buffer
	if err := s3lat.WriteCSV(&data, slices.Concat(series...)); err != nil {
		return err
	}
	return errors.Join(e.writeFile("talk.csv", data.Bytes()), e.writeFile("figures.toml", describeFigure(s, series)))
}

// groupBySystem returns a series for each system, with its rows for talkOperations in that order.
func groupBySystem(rows []s3lat.Row) (series [][]s3lat.Row) {
	for _, op := range talkOperations {
		for _, row := range rows {
			if row.Operation != op {
				continue
			}
			i := slices.IndexFunc(series, func(s []s3lat.Row) bool { return s[0].System == row.System })
			if i < 0 {
				i, series = len(series), append(series, nil)
			}
			series[i] = append(series[i], row)
		}
	}
	return series
}

func seriesLabel(row s3lat.Row) string {
	if row.Source == s3lat.Published {
		return row.System + ", published"
	}
	return row.System
}

func printMeans(out io.Writer, series [][]s3lat.Row) {
	fmt.Fprintf(out, "%29s", "")
	for _, op := range talkOperations {
		fmt.Fprintf(out, "  %s", op)
	}
	for _, rows := range series {
		fmt.Fprintf(out, "\n%-29s", seriesLabel(rows[0]))
		for _, row := range rows {
			fmt.Fprintf(out, "  %*.1f", len(row.Operation), report.Millis(row.Mean))
		}
	}
	fmt.Fprintln(out)
}

const figureFormat = `[[figure]]
file = "latency.svg"
data = "talk.csv"
kind = "bars"
title = %q
x = { category = "{operation}", label = "mean, minimum and maximum of 100 requests" }
y = { label = "latency", unit = "ms" }
width = 860
height = 380
`

const seriesFormat = `
[[figure.series]]
label = %q
where = { system = %q }
y = "mean_ms"
`

// describeFigure returns a figures.toml with one bar chart.
func describeFigure(s setting, series [][]s3lat.Row) []byte {
	text := fmt.Appendf(nil, figureFormat, "Simulated S3 latency: "+s.describe())
	for _, rows := range series {
		text = fmt.Appendf(text, seriesFormat, seriesLabel(rows[0]), rows[0].System)
		if rows[0].Source != s3lat.Published {
			text = append(text, "low = \"min_ms\"\nhigh = \"max_ms\"\n"...)
		}
	}
	return text
}
