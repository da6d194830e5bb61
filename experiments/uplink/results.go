//go:build linux

package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"granary/bench/report"
)

// metric is the name of a measured quantity in the data.
type metric string

const (
	putSeconds      metric = "put_seconds"
	putTime         metric = "put_time"        // in multiples of the time of one copy on the uplink
	copiesTime      metric = "copies_time"     // until every node has the object, in the same unit
	putCPU          metric = "put_cpu_seconds" // of all nodes together, during the PUT
	uplinkBytes     metric = "uplink_bytes"
	sourcesSeconds  metric = "sources_seconds"
	sourcesCPU      metric = "sources_cpu_seconds"
	sourcesBytes    metric = "sources_uplink_bytes"
	sourcesSpace    metric = "sources_disk_bytes" // on all nodes together, per byte of the object
	againBytes      metric = "again_bytes"
	uploadPing      metric = "upload_ping_ms"
	smallPutLatency metric = "small_put_ms"
	repairPing      metric = "repair_ping_ms"
	repairSeconds   metric = "repair_seconds"
	idleMegabytes   metric = "idle_mb_per_day"
	awsRetried      metric = "aws_retried"
	awsSeconds      metric = "aws_seconds"
	routerLateness  metric = "router_late_p99_ms" // the error of the network emulation
)

// values holds the results of one trial.
type values map[metric]float64

// String lists the values, sorted by name.
func (v values) String() string {
	var fields []string
	for _, m := range slices.Sorted(maps.Keys(v)) {
		fields = append(fields, fmt.Sprint(m, "=", report.FormatNumber(v[m])))
	}
	return strings.Join(fields, " ")
}

// series identifies the repeated measurements of one quantity.
type series struct {
	system string
	mbit   int
	metric metric
}

// results holds the results of all trials.
type results map[series][]float64

func (r results) add(system string, mbit int, v values) {
	for m, value := range v {
		s := series{system, mbit, m}
		r[s] = append(r[s], value)
	}
}

// median returns the upper median of at least one value.
func median(all []float64) float64 { return slices.Sorted(slices.Values(all))[len(all)/2] }

// row is a line of the main table, with an optional target for the current build.
type row struct {
	title  string
	mbit   int
	metric metric
	// relativeTo is the system whose median divides the value, or empty.
	relativeTo string
	// limit is the highest median that meets the target, or noTarget.
	limit float64
}

const noTarget = -1

var rows = []row{
	{"PUT of 24 MiB, seconds", homeMbit, putSeconds, "", noTarget},
	{"the same, in multiples of the bound", homeMbit, putTime, "", 1.2},
	{"the same, relative to the earlier build", homeMbit, putTime, before, 0.5},
	{"the same, relative to Garage", homeMbit, putTime, garage, 0.7},
	{"time until all three copies exist, in multiples of the bound", homeMbit, copiesTime, "", noTarget},
	{"bytes on the client's uplink per byte stored", homeMbit, uplinkBytes, "", 1.12},
	{"the same, for content that the bucket already holds", homeMbit, againBytes, "", 0.05},
	{"median ping during the PUT, ms", homeMbit, uploadPing, "", 60},
	{"median small PUT during it, ms", homeMbit, smallPutLatency, "", 75},
	{"PUT of 24 MiB of Go sources, seconds", homeMbit, sourcesSeconds, "", noTarget},
	{"the same, relative to the earlier build", homeMbit, sourcesSeconds, before, 0.25},
	{"the same, relative to Garage", homeMbit, sourcesSeconds, garage, 0.666},
	{"CPU seconds of all nodes during it", homeMbit, sourcesCPU, "", noTarget},
	{"bytes on the client's uplink per byte of sources", homeMbit, sourcesBytes, "", noTarget},
	{"bytes in the files of all nodes per byte of sources", homeMbit, sourcesSpace, "", noTarget},
	{"the same, relative to Garage", homeMbit, sourcesSpace, garage, 1.1},
	{"median ping from a zone that serves a repair, ms", homeMbit, repairPing, "", 50},
	{"repair of 24 MiB, seconds", homeMbit, repairSeconds, "", noTarget},
	{"traffic of an idle node, MB per day", homeMbit, idleMegabytes, "", noTarget},
	// The target is no increase. The margin is for periodic messages that straddle the ends of the measurement.
	{"the same, relative to the earlier build", homeMbit, idleMegabytes, before, 1.02},
	{"`aws s3 cp` of 100 MB at 10 Mbit/s needs a retry (1 is yes)", awsMbit, awsRetried, "", 0},
	{"its time if not, seconds", awsMbit, awsSeconds, "", noTarget},
}

// setLimitRelativeToBefore replaces the target for the ratio of a metric to that of the earlier build.
func setLimitRelativeToBefore(m metric, limit float64) {
	rows[slices.IndexFunc(rows, func(w row) bool { return w.metric == m && w.relativeTo == before })].limit = limit
}

// lookup returns the values of a row for a system, or nil if they were not measured.
func (r results) lookup(w row, system string) []float64 {
	all := slices.Clone(r[series{system, w.mbit, w.metric}])
	if w.relativeTo == "" {
		return all
	}
	base := r[series{w.relativeTo, w.mbit, w.metric}]
	if base == nil || system != current {
		return nil
	}
	for i := range all {
		all[i] /= median(base)
	}
	return all
}

func formatCell(all []float64) string {
	if all == nil {
		return ""
	}
	text, low, high := report.FormatNumber(median(all)), slices.Min(all), slices.Max(all)
	if len(all) > 1 {
		text += fmt.Sprintf(" (%s to %s)", report.FormatNumber(low), report.FormatNumber(high))
	}
	return text
}

// format returns the results as Markdown tables, and the targets that the current build missed.
func (r results) format(systems []system) (tables string, missed []string) {
	head := []string{""}
	for _, s := range systems {
		head = append(head, s.name)
	}
	var lines [][]string
	for _, w := range rows {
		line := []string{w.title}
		for _, s := range systems {
			line = append(line, formatCell(r.lookup(w, s.name)))
		}
		if strings.Join(line[1:], "") == "" {
			continue
		}
		target := ""
		if all := r.lookup(w, current); w.limit != noTarget && all != nil {
			if target = fmt.Sprint("≤ ", w.limit, ": "); median(all) <= w.limit {
				target += "met"
			} else {
				target += "**missed**"
				missed = append(missed, fmt.Sprintf("%s is %.3g, above %v", strings.TrimSuffix(
					string(w.metric)+"/"+w.relativeTo, "/"), median(all), w.limit))
			}
		}
		lines = append(lines, append(line, target))
	}
	return report.MarkdownTable(append(head, "target"), lines) + r.formatSweep(systems), missed
}

// formatSweep returns a table of the uploads by uplink rate, or nothing if there were none.
func (r results) formatSweep(systems []system) string {
	head := []string{"uplink, Mbit/s", "object, MiB"}
	columns := []metric{putTime, uplinkBytes, uploadPing}
	for _, s := range systems {
		head = append(head, s.name+": time", "bytes", "ping, ms")
	}
	rates := map[int]bool{}
	for s := range r {
		if s.metric == putTime {
			rates[s.mbit] = true
		}
	}
	var lines [][]string
	for _, mbit := range slices.Sorted(maps.Keys(rates)) {
		line := []string{fmt.Sprint(mbit), fmt.Sprint(objectSize(mbit) >> 20)}
		for _, s := range systems {
			for _, m := range columns {
				cell := ""
				if all := r[series{s.name, mbit, m}]; all != nil {
					cell = report.FormatNumber(median(all))
				}
				line = append(line, cell)
			}
		}
		lines = append(lines, line)
	}
	if lines == nil {
		return ""
	}
	return "\nTime in multiples of the bound, uplink bytes per byte stored, and median ping during the PUT:\n\n" +
		report.MarkdownTable(head, lines)
}

func (r results) writeCSV(path string) error {
	var lines [][]string
	for _, s := range slices.SortedFunc(maps.Keys(r), func(a, b series) int {
		return cmp.Or(cmp.Compare(a.metric, b.metric), cmp.Compare(a.mbit, b.mbit), cmp.Compare(a.system, b.system))
	}) {
		all := r[s]
		lines = append(lines, []string{string(s.metric), fmt.Sprint(s.mbit), s.system, fmt.Sprint(len(all)),
			report.FormatNumber(median(all)), report.FormatNumber(slices.Min(all)),
			report.FormatNumber(slices.Max(all))})
	}
	return report.WriteCSV(path, []string{"metric", "mbit", "system", "runs", "median", "min", "max"}, lines)
}
