package main

import (
	"bytes"
	"fmt"
	"time"

	"granary/bench/report"
)

const header = "system,operation,start_s,latency_ms,answered\n"

// samplesCSV returns the contents of data.csv: one line per request, ordered by system, operation and time.
func samplesCSV(samples []requestSample) []byte {
	var text bytes.Buffer
	text.WriteString(header)
	for _, s := range samples {
		fmt.Fprintf(&text, "%s,%s,%.3f,%.3f,%v\n", s.system, s.operation, s.start.Seconds(), report.Millis(s.latency),
			s.answered)
	}
	return text.Bytes()
}

// outageStats summarizes the effect of a zone failure on the clients of one system, over several runs.
type outageStats struct {
	system                    string
	runs                      int
	peakSum, peakMin, peakMax time.Duration // sum, minimum and maximum of each run's highest latency
	slow                      int           // requests that took more than slowThreshold
	unanswered                int
}

// slowThreshold is the latency above which a request counts as slow.
const slowThreshold = time.Second

const outagesHeader = "system,runs,longest_mean_ms,longest_min_ms,longest_max_ms,over_1s,unanswered\n"

// outagesCSV returns the contents of outages.csv: one line per system, in order of first appearance.
func outagesCSV(runs [][]requestSample) []byte {
	var all []*outageStats
	find := func(system string) *outageStats {
		for _, o := range all {
			if o.system == system {
				return o
			}
		}
		o := &outageStats{system: system}
		all = append(all, o)
		return o
	}
	for _, run := range runs {
		longest := map[*outageStats]time.Duration{}
		for _, s := range run {
			o := find(s.system)
			longest[o] = max(longest[o], s.latency)
			if s.latency > slowThreshold {
				o.slow++
			}
			if !s.answered {
				o.unanswered++
			}
		}
		for o, d := range longest {
			if o.runs == 0 {
				o.peakMin = d
			}
			o.runs = o.runs + 1
			o.peakSum = o.peakSum + d
			o.peakMin = min(o.peakMin, d)
			o.peakMax = max(o.peakMax, d)
		}
	}
	var text bytes.Buffer
	text.WriteString(outagesHeader)
	for _, o := range all {
		fmt.Fprintf(&text, "%s,%d,%.3f,%.3f,%.3f,%d,%d\n", o.system, o.runs, report.Millis(o.peakSum)/float64(o.runs),
			report.Millis(o.peakMin), report.Millis(o.peakMax), o.slow, o.unanswered)
	}
	return text.Bytes()
}
