package s3lat

import (
	"cmp"
	"slices"
	"time"
)

// The values of RowKey.Source, which identifies the source of a measurement.
const (
	Real      = "real"
	Simulated = "sim"
	Published = "published"
)

// RowKey identifies a measurement, and is the unique key of a Row.
type RowKey struct {
	Source, System, Topology string
	Operation                Operation
	Size                     int64 // size of the objects of the run, also for operations without one
	Idle                     time.Duration
}

// Row holds the latency statistics of one measurement.
type Row struct {
	RowKey
	Count                    int // number of requests; 0 if unknown, as in a published chart
	Mean, Min, Max, P50, P99 time.Duration
	// RTT is the round-trip time between zones without jitter, or 0 if unknown.
	RTT time.Duration
	// Bound is the lower bound on the mean, or 0 if there is none.
	Bound time.Duration
	// Version is the version of the measured software, or empty if unknown.
	Version string
}

// RoundTrips returns the mean as a multiple of RTT, or 0 if RTT is unknown.
func (r Row) RoundTrips() float64 { return ratio(r.Mean, r.RTT) }

// RatioToBound returns the ratio of the mean to its lower bound, or 0 if there is no bound.
func (r Row) RatioToBound() float64 { return ratio(r.Mean, r.Bound) }

func ratio(a, b time.Duration) float64 {
	if b == 0 {
		return 0
	}
	return float64(a) / float64(b)
}

// Summarize computes the Row for a set of latencies. It panics if times is empty.
//
// P50 and P99 are nearest-rank percentiles: the smallest latencies that at least 50 % and 99 % of the samples
// do not exceed.
func Summarize(b RowKey, times []time.Duration, rtt, bound time.Duration) Row {
	t := slices.Sorted(slices.Values(times))
	var sum time.Duration
	for _, d := range t {
		sum += d
	}
	rank := func(percent int) time.Duration { return t[(len(t)*percent+99)/100-1] }
	return Row{
		RowKey: b,
		Count:  len(t),
		Mean:   sum / time.Duration(len(t)),
		Min:    t[0],
		Max:    t[len(t)-1],
		P50:    rank(50),
		P99:    rank(99),
		RTT:    rtt,
		Bound:  bound,
	}
}

// MergeRows combines two sets of rows; a row in fresh replaces the row in old with the same key. The result is
// sorted by key, so that a file does not depend on the order of updates.
func MergeRows(old, fresh []Row) []Row {
	rows := slices.Clone(fresh)
	for _, r := range old {
		if !slices.ContainsFunc(fresh, func(f Row) bool { return f.RowKey == r.RowKey }) {
			rows = append(rows, r)
		}
	}
	slices.SortFunc(rows, func(a, b Row) int { return a.compare(b.RowKey) })
	return rows
}

// compare orders keys by topology, size, idle period and operation, and then by world and system.
func (k RowKey) compare(c RowKey) int {
	return cmp.Or(cmp.Compare(k.Topology, c.Topology), cmp.Compare(k.Size, c.Size), cmp.Compare(k.Idle, c.Idle),
		cmp.Compare(slices.Index(Operations, k.Operation), slices.Index(Operations, c.Operation)),
		cmp.Compare(k.Source, c.Source), cmp.Compare(k.System, c.System))
}
