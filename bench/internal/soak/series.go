package soak

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/bench/cluster"
	"granary/bench/report"
)

const (
	// growthCheckMin is the shortest run whose first quarter covers the time in which garbage accumulates.
	growthCheckMin = time.Hour
	// growthMax bounds the median usage in the last quarter of a run, relative to that in the second. A leak that
	// dominates a resource gives a ratio of 2.3.
	growthMax = 1.3
)

// resource is a quantity that must not keep growing on any node.
type resource struct {
	name string
	read func(context.Context, *cluster.Node) (int64, error)
	unit float64 // divides the result of read
}

var resources = []resource{
	{"memory (MB)", func(_ context.Context, n *cluster.Node) (int64, error) {
		usage, err := n.Usage()
		return usage.Anon, err
	}, 1e6},
	{"disk (MB)", func(_ context.Context, n *cluster.Node) (int64, error) {
		return cluster.DirectoryBytes(n.DataDir)
	}, 1e6},
	{"descriptors", readGauge("process_open_fds"), 1},
	{"goroutines", readGauge("go_goroutines"), 1},
}

// readGauge returns a function that reads a metric that is never zero.
func readGauge(name string) func(context.Context, *cluster.Node) (int64, error) {
	return func(ctx context.Context, n *cluster.Node) (int64, error) {
		value, err := n.SumCounters(ctx, name)
		if err == nil && value == 0 {
			err = fmt.Errorf("the metric %s is missing", name)
		}
		return value, err
	}
}

// sample is one measured value.
type sample struct {
	at       time.Duration // since the start of the run
	quantity string
	subject  string // a node, or a kind of operation
	value    float64
}

// timeSeries holds the samples of a run in chronological order.
type timeSeries []sample

// measure appends the current resource usage of all nodes, and percentiles of the given latencies by operation.
func (s *timeSeries) measure(ctx context.Context, at time.Duration, c *cluster.Cluster,
	latencies map[string][]time.Duration) error {
	for _, r := range resources {
		for _, n := range c.Nodes {
			value, err := r.read(ctx, n)
			if err != nil {
				return fmt.Errorf("measure %s of %s: %w", r.name, n.Name, err)
			}
			*s = append(*s, sample{at, r.name, n.Name, float64(value) / r.unit})
		}
	}
	for _, name := range []string{"PUT", "GET"} {
		if sorted := slices.Sorted(slices.Values(latencies[name])); len(sorted) > 0 {
			*s = append(*s, sample{at, "median (ms)", name, report.Millis(sorted[len(sorted)/2])},
				sample{at, "90th percentile (ms)", name, report.Millis(sorted[len(sorted)*9/10])})
		}
	}
	return nil
}

// checkGrowth compares each node's resource usage in the second and in the last quarter of a run. It returns the
// lines of a table, and an error for each resource that exceeds growthMax. Latency is not judged, because it depends
// on the machine's other work.
func (s timeSeries) checkGrowth(duration time.Duration) (lines [][]string, err error) {
	for _, first := range s {
		isResource := slices.ContainsFunc(resources, func(r resource) bool { return r.name == first.quantity })
		if first.at != s[0].at || !isResource {
			continue
		}
		early, late := s.median(first, duration/4, duration/2), s.median(first, duration*3/4, duration)
		lines = append(lines,
			[]string{first.quantity, first.subject, report.FormatNumber(early), report.FormatNumber(late)})
		if late > growthMax*early {
			err = errors.Join(err, fmt.Errorf("%s of %s grew from %.0f to %.0f", first.quantity, first.subject,
				early, late))
		}
	}
	return lines, err
}

// median returns the median of the samples in a period that have the quantity and subject of like, or 0 if there are
// none.
func (s timeSeries) median(like sample, from, to time.Duration) float64 {
	var values []float64
	for _, x := range s {
		if x.quantity == like.quantity && x.subject == like.subject && from <= x.at && x.at <= to {
			values = append(values, x.value)
		}
	}
	if len(values) == 0 {
		return 0
	}
	slices.Sort(values)
	return values[len(values)/2]
}

func (s timeSeries) writeCSV(path string) error {
	var lines [][]string
	for _, x := range s {
		lines = append(lines,
			[]string{fmt.Sprintf("%.1f", x.at.Minutes()), x.quantity, x.subject, report.FormatNumber(x.value)})
	}
	return report.WriteCSV(path, []string{"minute", "quantity", "subject", "value"}, lines)
}
