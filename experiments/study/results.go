package study

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// resultFile is a CSV file of the results. Each line begins with the system and the values of the variables.
type resultFile struct {
	name    string
	columns string // the others, separated by spaces
	write   func(v *variant, addLine func(values ...any))
}

var resultFiles = []resultFile{
	{"requests.csv", "seed clients node operation key size phase start_s latency_ms failure stale went_back " +
		"value_id call_event return_event", listRequests},
	{"runs.csv", "seed requests failed stale went_back max_ms zone_bytes migration_s catch_up_s " +
		"read_after_write linearizable lateness_ms", listRuns},
	{"summary.csv", "clients operation phase runs requests failed stale went_back read_after_write linearizable" +
		listMetricColumns(), summarize},
	{"timeline.csv", "clients operation start_s requests failed stale went_back failed_percent stale_percent " +
		"p50_ms max_ms", listTimeline},
	{"distribution.csv", "clients operation latency_ms percent_at_least", listDistribution},
}

func listMetricColumns() (columns string) {
	for _, m := range metrics {
		columns += fmt.Sprintf(" %[1]s %[1]s_low %[1]s_high", m.name)
	}
	return columns
}

// isColumnName reports whether a variable with this name would clash with a column of the results.
func isColumnName(name string) bool {
	return name == "system" || slices.ContainsFunc(resultFiles, func(f resultFile) bool {
		return slices.Contains(strings.Fields(f.columns), name)
	})
}

// listVariantColumns returns the columns that identify a variant.
func (s *study) listVariantColumns() []string {
	columns := []string{"system"}
	for _, v := range s.variables {
		columns = append(columns, v.name)
	}
	return columns
}

// formatFile returns the lines of a result file, beginning with the names of the columns.
func (s *study) formatFile(f resultFile) [][]string {
	lines := [][]string{append(s.listVariantColumns(), strings.Fields(f.columns)...)}
	for _, v := range s.variants {
		f.write(v, func(values ...any) {
			line := append([]string{v.System.Name}, v.values...)
			for _, value := range values {
				line = append(line, formatCell(value))
			}
			lines = append(lines, line)
		})
	}
	return lines
}

// formatCell formats a duration in seconds, another real number with three decimals, and NaN as a missing value.
func formatCell(value any) string {
	switch v := value.(type) {
	case time.Duration:
		return strconv.FormatFloat(v.Seconds(), 'f', 6, 64)
	case float64:
		return strings.TrimSuffix(strconv.FormatFloat(v, 'f', 3, 64), "NaN")
	}
	return fmt.Sprint(value)
}

func listRequests(v *variant, addLine func(...any)) {
	for _, r := range v.runs {
		for _, q := range slices.Concat(r.Prefill, r.Requests) {
			addLine(r.seed, q.Clients, q.Node, q.Operation, q.Key, q.Size, r.phaseAt(q.Start), q.Start,
				millis(q.Latency), q.Failure, q.Stale, q.WentBack, uint64(q.Value), q.Call, q.Return)
		}
	}
}

func listRuns(v *variant, addLine func(...any)) {
	for _, r := range v.runs {
		s := r.samplePhase(wholeRun, func(*request) bool { return true })
		migration := r.Migration.Seconds()
		if r.IsMigrating {
			migration = math.NaN()
		}
		addLine(r.seed, s.requests, s.failed, s.stale, s.wentBack, s.percentile(1000), r.ZoneBytes, migration,
			r.catchUpSeconds(), r.ReadAfterWrite, r.Linearizable, millis(r.Lateness))
	}
}

// forEachKind calls f for each group of clients and each operation, with the test for such requests. A group that is
// reported by node counts as one group for each.
func (v *variant) forEachKind(f func(clients, operation string, isSelected func(*request) bool)) {
	for _, g := range v.Clients {
		nodes := []string{""}
		if g.ByNode {
			nodes = g.At
		}
		for _, node := range nodes {
			for _, operation := range operations {
				f(g.nameAt(node), operation, func(q *request) bool {
					return q.Clients == g.Name && q.Operation == operation && (node == "" || q.Node == node)
				})
			}
		}
	}
}

// nameAt returns the name in the results of a group's clients at one node, or at all if node is empty.
func (g *clientGroup) nameAt(node string) string {
	if node == "" {
		return g.Name
	}
	return g.Name + "@" + node
}

func summarize(v *variant, addLine func(...any)) {
	readAfterWrite, linearizable := v.combineVerdicts()
	phases := []string{wholeRun}
	if len(v.plan) > 0 {
		phases = append(phases, before, during, after)
	}
	v.forEachKind(func(clients, operation string, isSelected func(*request) bool) {
		for _, phase := range phases {
			var samples []*sample
			var total sample
			for _, r := range v.runs {
				s := r.samplePhase(phase, isSelected)
				s.uplinkBytes = r.UplinkBytes[clients]
				samples = append(samples, s)
				total.requests, total.failed = total.requests+s.requests, total.failed+s.failed
				total.stale, total.wentBack = total.stale+s.stale, total.wentBack+s.wentBack
			}
			if total.requests == 0 {
				continue
			}

			line := []any{clients, operation, phase, len(v.runs), total.requests, total.failed, total.stale,
				total.wentBack, readAfterWrite, linearizable}
			for _, m := range metrics {
				mean, low, high := m.estimate(v.runs, samples)
				line = append(line, mean, low, high)
			}
			addLine(line...)
		}
	})
}

// poolRuns divides the measured period into intervals, and returns for each the sample of the selected requests of
// all runs that began in it.
func (v *variant) poolRuns(intervals int, isSelected func(*request) bool) []sample {
	samples := make([]sample, intervals)
	for _, r := range v.runs {
		for i := range r.Requests {
			if q := &r.Requests[i]; 0 <= q.Start && q.Start < v.Duration.Duration && isSelected(q) {
				samples[q.Start*time.Duration(intervals)/v.Duration.Duration].add(q)
			}
		}
	}
	return samples
}

const timelineIntervals = 60

func listTimeline(v *variant, addLine func(...any)) {
	v.forEachKind(func(clients, operation string, isSelected func(*request) bool) {
		step := v.Duration.Duration / timelineIntervals
		for i, s := range v.poolRuns(timelineIntervals, isSelected) {
			start := v.Duration.Duration * time.Duration(i) / timelineIntervals
			// Clients that wait out an outage begin no request. A line without latencies makes that a gap.
			if s.requests > 0 || v.isWaitingForFault(start, start+step, isSelected) {
				addLine(clients, operation, start, s.requests, s.failed, s.stale, s.wentBack, s.percentOf(s.failed),
					s.percentOf(s.stale), s.percentile(500), s.percentile(1000))
			}
		}
	})
}

// isWaitingForFault reports whether every run has a fault at start, and a selected request that lasts from before
// then until end.
func (v *variant) isWaitingForFault(start, end time.Duration, isSelected func(*request) bool) bool {
	spans := func(q request) bool { return q.Start < start && q.Start+q.Latency >= end && isSelected(&q) }
	return !slices.ContainsFunc(v.runs, func(r *run) bool {
		return r.phaseAt(start) != during || !slices.ContainsFunc(r.Requests, spans)
	})
}

// listDistribution lists points of the complementary distribution function. Each point has 5 % fewer requests above
// it than the previous one, so the points are evenly spaced on a logarithmic axis.
func listDistribution(v *variant, addLine func(...any)) {
	v.forEachKind(func(clients, operation string, isSelected func(*request) bool) {
		latencies, previous := v.poolRuns(1, isSelected)[0].latencies, ""
		slices.Sort(latencies)
		for above := len(latencies); above > 0; above = above * 95 / 100 {
			if latency := formatCell(latencies[len(latencies)-above]); latency != previous {
				addLine(clients, operation, latency, fmt.Sprintf("%.4g", 100*float64(above)/float64(len(latencies))))
				previous = latency
			}
		}
	})
}
